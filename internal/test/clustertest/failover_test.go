package clustertest

import (
	"context"
	"fmt"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"ticketing.example/client"
	"ticketing.example/internal/api"
	"ticketing.example/internal/test/servertest"
)

// earlyElectionLogText is what a follower logs when it does not wait for the election timeout.
const earlyElectionLogText = "the leader refuses connections"

// countEarlyElectionNodes counts the nodes that have logged that their leader refuses connections.
func countEarlyElectionNodes(c *servertest.Cluster) (nodes int) {
	for _, n := range c.Nodes {
		if strings.Contains(n.Log.String(), earlyElectionLogText) {
			nodes++
		}
	}
	return nodes
}

// A follower notices that a killed leader refuses connections, and does not wait for the election timeout. The other
// follower is frozen meanwhile, so that no ordinary election can finish first.
func TestCrashedLeaderIsReplacedEarly(t *testing.T) {
	t.Parallel()
	servertest.Conclusive(t, func() bool {
		c := startCluster(t, 3)
		leader := c.AwaitLeader()
		token := mustAcquireByCLI(t, leader.ClientAddr(), "held")
		frozen := c.Follower(leader)
		servertest.Pause(t, frozen.Pid())
		leader.Kill()
		noticed := servertest.Until(func() bool { return countEarlyElectionNodes(c) == 1 }) // unless it had deposed a stalled leader
		frozen.Signal(syscall.SIGCONT)
		servertest.Run(t, 0, "release", "held", fmt.Sprint(token), "--addr="+c.AwaitLeader().ClientAddr())
		return noticed
	})
}

// proxy passes connections on until it is stopped, and then resets them and refuses new ones.
type proxy struct {
	net.Listener
	mu    sync.Mutex
	conns []net.Conn
}

// startProxy forwards the connections to addr to the address behind it.
func startProxy(t *testing.T, addr, behind string) *proxy {
	l, err := net.Listen("tcp", addr)
	if err != nil {
		t.Fatal(err)
	}
	p := &proxy{Listener: l}
	servertest.Relay(t, p, func(int) servertest.Route { return servertest.Route{Addr: behind} })
	return p
}

func (p *proxy) Accept() (net.Conn, error) {
	conn, err := p.Listener.Accept()
	if err == nil {
		p.mu.Lock()
		defer p.mu.Unlock()
		p.conns = append(p.conns, conn)
	}
	return conn, err
}

func (p *proxy) stop() {
	p.Close()
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, conn := range p.conns {
		conn.Close()
	}
}

// A leader whose peer address refuses for a moment still serves its clients.
func TestRestartOfAProxyCausesNoEarlyElection(t *testing.T) {
	t.Parallel()
	c := servertest.NewCluster(t, 3)
	behind := func(n *servertest.Node) string { return net.JoinHostPort(n.Host, "5291") }
	proxies := map[*servertest.Node]*proxy{}
	for _, n := range c.Nodes {
		proxies[n] = startProxy(t, n.PeerAddr(), behind(n))
		n.Start("CLUSTER_LISTEN=" + behind(n))
	}
	for range 3 {
		c.AwaitLeader()
		for _, p := range proxies { // all, because either end may have opened a peer connection
			p.stop()
		}
		time.Sleep(100 * time.Millisecond)
		for n := range proxies {
			proxies[n] = startProxy(t, n.PeerAddr(), behind(n))
		}
		time.Sleep(time.Second)
	}
	if n := countEarlyElectionNodes(c); n > 0 {
		t.Errorf("%d nodes have taken the leader for dead", n)
	}
}

// BenchmarkFailover measures from a fault of the leader to the next grant, in turns with the last release. The target
// is a ratio of at most 1.03. A frozen leader is also how a lost host looks.
// TEST_PREVIOUS names another program to compare with.
//
// The cases "by size" compare full clusters with an empty one. Their targets are ratios of at most 2 for a kill, and
// 4 for a transfer.
func BenchmarkFailover(b *testing.B) {
	if servertest.SmokeRun() {
		b.Skip("it takes minutes")
	}
	kill := func(_ *testing.B, leader *servertest.Node) { leader.Kill() }
	freeze := func(b *testing.B, leader *servertest.Node) { servertest.Pause(b, leader.Pid()) }
	for _, f := range []failoverTrial{
		{"three nodes", 3, false, kill}, {"three nodes with TLS", 3, true, kill}, {"five nodes", 5, false, kill},
		{"frozen leader", 3, false, freeze}, {"transfer", 3, false, mustTransferByAPI},
	} {
		b.Run(f.name, func(b *testing.B) {
			previous := os.Getenv(previousProgramEnv)
			if previous == "" {
				previous = servertest.ReleasedProgram(b, servertest.LastRelease)
			}
			before, now := f.start(b, previous, heldKeys{}), f.start(b, servertest.Program(b), heldKeys{})
			var released, took, ratios []float64
			for b.Loop() {
				one, other := before().Seconds(), now().Seconds()
				released, took, ratios = append(released, one), append(took, other), append(ratios, other/one)
			}
			b.ReportMetric(1000*medianOf(released), "previous-ms")
			b.ReportMetric(1000*slices.Max(released), "previous-worst-ms")
			b.ReportMetric(1000*medianOf(took), "ms")
			b.ReportMetric(1000*slices.Max(took), "worst-ms")
			b.ReportMetric(medianOf(ratios), "ratio")
		})
	}
	for _, f := range []failoverTrial{{"kill by size", 3, false, kill}, {"transfer by size", 3, false, mustTransferByAPI}} {
		b.Run(f.name, func(b *testing.B) {
			compareSizes(b, func(size heldKeys) func() time.Duration { return f.start(b, servertest.Program(b), size) })
		})
	}
}

// failoverTrial is one case of BenchmarkFailover.
type failoverTrial struct {
	name  string
	nodes int
	tls   bool
	fault func(b *testing.B, leader *servertest.Node)
}

// mustTransferByAPI transfers leadership through the admin API, because the start of a command would be measured too.
func mustTransferByAPI(b *testing.B, leader *servertest.Node) {
	if _, err := api.Do(b.Context(), leader.AdminAddr(), nil, http.MethodPost, "/cluster/transfer", []byte("{}")); err != nil {
		b.Fatal(err)
	}
}

// start starts a cluster of a program, and returns a function that measures one failover of it.
func (f failoverTrial) start(b *testing.B, program string, held heldKeys) (measure func() time.Duration) {
	c, dir := servertest.NewCluster(b, f.nodes, maxHoldOneDay), filepath.Join(b.TempDir(), "certs")
	args := []string{"certs", "--dir=" + dir}
	for _, n := range c.Nodes {
		args = append(args, n.Name+"="+n.Host)
	}
	servertest.Run(b, 0, args...)
	start := func(n *servertest.Node) {
		cmd := n.Command()
		if f.tls {
			cmd = n.Command("CLUSTER_TLS_CERT_FILE="+filepath.Join(dir, n.Name+".crt"), "CLUSTER_TLS_KEY_FILE="+filepath.Join(dir, n.Name+".key"),
				"CLUSTER_TLS_CA_FILE="+filepath.Join(dir, "nodes-ca.crt"))
		}
		cmd.Path = program
		n.Server = servertest.StartCommand(b, cmd)
	}
	for _, n := range c.Nodes {
		start(n)
	}
	held.mustAcquireAndKeep(b, c)
	return func() time.Duration {
		leader := c.AwaitLeader()
		locks, err := client.New(client.Config{Addrs: c.ClientAddrs()})
		if err != nil {
			b.Fatal(err)
		}
		defer locks.Close()
		acquireAndRelease := func(ctx context.Context, key string) error {
			ticket, err := locks.Acquire(ctx, key, 0, client.LongWait(time.Minute), client.Lease(time.Second))
			if err != nil {
				return err
			}
			return ticket.Release(context.WithoutCancel(ctx))
		}
		ctx, stop := context.WithCancel(b.Context())
		var load sync.WaitGroup
		defer load.Wait()
		defer stop()
		for i := range 4 { // so that the followers' logs differ
			load.Go(func() {
				for ctx.Err() == nil {
					_ = acquireAndRelease(ctx, fmt.Sprint("load-", i))
				}
			})
		}
		time.Sleep(time.Second)
		faultAt := time.Now()
		f.fault(b, leader)
		if _, err := locks.Acquire(ctx, fmt.Sprint(faultAt.UnixNano()), 0, client.LongWait(time.Minute), client.Lease(10*time.Second)); err != nil {
			b.Fatal(err)
		}
		took := time.Since(faultAt)
		leader.Kill()
		start(leader)
		return took
	}
}
