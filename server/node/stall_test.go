package node

import (
	"context"
	"crypto/tls"
	"io"
	"log/slog"
	"net"
	"net/http"
	"os"
	"strings"
	"sync"
	"syscall"
	"testing"

	"golang.org/x/sys/unix"

	"ticketing.example/cluster"
	"ticketing.example/internal/config/credentials"
	"ticketing.example/internal/test/need"
	"ticketing.example/internal/test/servertest"
	"ticketing.example/loop"
)

// logOnLoop makes an event loop log a warning, by speaking TLS to a plaintext port.
func logOnLoop(t *testing.T, addr string) {
	c, err := net.Dial("tcp", addr)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { c.Close() })
	_ = tls.Client(c, &tls.Config{ServerName: "ticketing"}).Handshake()
}

// overfillLog makes a node log more than the 1 MiB that it buffers. It uses requests, because signals can merge.
func overfillLog(t *testing.T, admin string) {
	const bytesPerReload = 180 // at least
	operator := &http.Client{Timeout: servertest.Timeout}
	defer operator.CloseIdleConnections()
	for i := range 1 << 20 / bytesPerReload {
		resp, err := operator.Post("http://"+admin+"/reload", "application/json", strings.NewReader("{}"))
		if err != nil || resp.StatusCode != http.StatusOK {
			t.Fatalf("reload %d: %+v, %v", i, resp, err)
		}
		io.Copy(io.Discard, resp.Body)
		resp.Body.Close()
	}
}

func TestFullPipeStallsNothing(t *testing.T) {
	need.Slow(t)
	t.Parallel()
	unread, pipe, err := os.Pipe()
	if err != nil {
		t.Fatal(err)
	}
	defer unread.Close()
	defer pipe.Close()
	size, err := unix.FcntlInt(pipe.Fd(), unix.F_GETPIPE_SZ, 0)
	if err == nil {
		_, err = pipe.Write(make([]byte, size))
	}
	if err != nil {
		t.Fatal(err)
	}
	addr, admin := servertest.FreeAddr(), servertest.FreeAddr()
	cmd := command(t, []string{"LOOPS=1", "MAX_CONNECTIONS=100"}, "--listen-addr="+addr, "--admin-addr="+admin)
	cmd.Stdout, cmd.Stderr = pipe, pipe
	p, err := servertest.LaunchAt(addr, cmd)
	if err != nil {
		t.Fatal(err)
	}
	defer p.Kill()
	p.Admin = admin
	logOnLoop(t, addr)
	overfillLog(t, admin)
	if m, err := p.ReadMetrics(); m["ticketing_log_dropped_lines_total"] == 0 {
		t.Errorf("no dropped line is counted (%v)", err)
	}
	if err := p.Signal(syscall.SIGHUP); err != nil { // logs a line
		t.Fatal(err)
	}
	servertest.Run(t, 0, "acquire", "key", "--addr="+addr)
	if err := p.Stop(waitTimeout); err != nil {
		t.Errorf("SIGTERM: %v", err)
	}
}

// hangingLog blocks the loop that logs the warning of logOnLoop, until resume is closed.
func hangingLog(resume <-chan struct{}) *slog.Logger {
	return slog.New(slog.NewTextHandler(io.Discard, &slog.HandlerOptions{ReplaceAttr: func(_ []string, a slog.Attr) slog.Attr {
		if strings.Contains(a.Value.String(), "speaks TLS") {
			<-resume
		}
		return a
	}}))
}

// runHere runs a member in this process, where a test can give its loops a logger.
func runHere(t *testing.T, c *servertest.Cluster, n *servertest.Node, loopLog *slog.Logger) (stop func() error) {
	log := slog.New(slog.DiscardHandler)
	cfg := Config{
		Server: loop.Defaults(), Client: &Address{Loopback: true}, Admin: &Address{Bind: n.AdminAddr(), Loopback: true},
		Secrets: &credentials.Secrets{}, TLS: &credentials.ServerTLS{}, Stdout: io.Discard, Logger: log,
		Cluster: &cluster.Config{Node: n.Name, Cluster: "ticketing", Client: n.ClientAddr(), Dir: n.Data, Loops: 2, Logger: log},
	}
	for _, peer := range c.Nodes {
		cfg.Cluster.Peers = append(cfg.Cluster.Peers, cluster.Peer{Name: peer.Name, Addr: peer.PeerAddr()})
	}
	cfg.Server.ListenAddr, cfg.Server.Loops, cfg.Server.MaxKeys, cfg.Server.DrainTimeout = n.ClientAddr(), 2, loop.ClusterMaxKeys, 0
	cfg.Server.Logger, cfg.Cluster.MaxHold = loopLog, cfg.Server.MaxHold
	ctx, cancel := context.WithCancel(context.Background())
	exited := make(chan error, 1)
	go func() { exited <- Run(ctx, cfg) }()
	return func() error { cancel(); return <-exited }
}

func TestHungLoop(t *testing.T) {
	t.Parallel()
	for _, end := range []string{"recovers", "stays hung"} {
		t.Run(end, func(t *testing.T) {
			t.Parallel()
			c := servertest.NewCluster(t, 3)
			n, hang := c.Nodes[0], make(chan struct{})
			resume := sync.OnceFunc(func() { close(hang) })
			defer resume()
			defer runHere(t, c, n, hangingLog(hang))() // must return although the loop is hung
			others := c.Nodes[1].Start().ClientAddr() + "," + c.Nodes[2].Start().ClientAddr()
			elect := func() {
				before := n.Status().Counts.Elections
				c.Until("n1 is elected", func() bool {
					servertest.Output(t, "cluster", "transfer", n.Name, "--admin-addr="+c.Nodes[1].AdminAddr())
					s := n.Status()
					return s.Leader == n.Name || s.Counts.Elections > before
				})
			}
			probes := func(want int) {
				for _, path := range []string{"/healthz", "/readyz"} {
					c.Until(path+" changes", func() bool {
						code, _, _ := (&servertest.Process{Admin: n.AdminAddr()}).Fetch(path)
						return code == want
					})
				}
			}
			elect()
			probes(200)
			servertest.Run(t, 0, "acquire", "held", "--lease=250s", "--addr="+others+","+n.ClientAddr())
			logOnLoop(t, n.ClientAddr())
			probes(503)
			c.AwaitLeader() // among the other two
			c.Until("another member names the loop", func() bool {
				out, _ := servertest.Output(t, "health", "--admin-addr="+c.Nodes[1].AdminAddr())
				return strings.Contains(out, "an event loop of n1 hangs")
			})
			elect()
			c.AwaitLeader()
			servertest.Run(t, 0, "acquire", "free", "--addr="+others)
			servertest.Run(t, 10, "acquire", "held", "--wait=0s", "--addr="+others)
			if end == "recovers" {
				resume()
				probes(200)
			}
		})
	}
}
