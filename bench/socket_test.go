package bench

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"strings"
	"syscall"
	"testing"
	"time"

	"ticketing.example/auth"
	"ticketing.example/codec"
	"ticketing.example/internal/test/servertest"
)

// oneSlot is a timed run with one attempt at a time.
func oneSlot(addr string, duration time.Duration) Config {
	cfg := small(addr)
	cfg.Connections, cfg.Pipeline, cfg.Ops, cfg.Duration = 1, 1, 0, duration
	return cfg
}

func mustRun(ctx context.Context, t *testing.T, cfg Config) *Result {
	t.Helper()
	result, err := Run(ctx, cfg)
	if err != nil {
		t.Fatal(err)
	}
	return result
}

// listen returns a listener, with or without TLS, and what a client needs for it.
func listen(t *testing.T, withTLS bool) (net.Listener, *tls.Config) {
	listener := servertest.Listen(t)
	t.Cleanup(func() { listener.Close() })
	if !withTLS {
		return listener, nil
	}
	certificates := []tls.Certificate{servertest.NewCA(t).Issue("server").Certificate}
	return tls.NewListener(listener, &tls.Config{Certificates: certificates}), &tls.Config{InsecureSkipVerify: true}
}

// greet accepts one connection, greets it, and passes it to then.
func greet(listener net.Listener, then func(net.Conn)) {
	conn, err := listener.Accept()
	if err != nil {
		return
	}
	defer conn.Close()
	_, _ = io.WriteString(conn, auth.OpenGreeting)
	then(conn)
}

// socketsTo returns the local addresses of the sockets to addr that the kernel keeps, in any state.
func socketsTo(t *testing.T, addr string) map[string]bool {
	t.Helper()
	server, err := net.ResolveTCPAddr("tcp", addr)
	if err != nil {
		t.Fatal(err)
	}
	table, err := os.ReadFile("/proc/net/tcp")
	if err != nil {
		t.Skip(err)
	}
	ip := server.IP.To4()
	remote := fmt.Sprintf("%02X%02X%02X%02X:%04X", ip[3], ip[2], ip[1], ip[0], server.Port)
	found := map[string]bool{}
	for line := range strings.Lines(string(table)) {
		if fields := strings.Fields(line); fields[2] == remote {
			found[fields[1]] = true
		}
	}
	return found
}

// A run leaves no local port in TIME_WAIT.
func TestPortsAreFreeAfterARun(t *testing.T) {
	t.Parallel()
	for name, change := range map[string]func(*testing.T, *Config){
		"plain": func(*testing.T, *Config) {},
		"TLS": func(t *testing.T, c *Config) {
			c.Addrs, c.TLS = []string{tlsFront(t, c.Addrs[0])}, &tls.Config{InsecureSkipVerify: true}
		},
	} {
		t.Run(name, func(t *testing.T) {
			cfg := small(serve(t, nil))
			cfg.Ops = 100
			change(t, &cfg)
			before := socketsTo(t, cfg.Addrs[0]) // of an earlier server with this port
			mustRun(t.Context(), t, cfg)
			for local := range socketsTo(t, cfg.Addrs[0]) {
				if !before[local] {
					t.Errorf("the kernel keeps the socket %s, want none", local)
				}
			}
		})
	}
}

// A reset would discard the requests that have not reached the server.
func TestNoResetWithARequestInFlight(t *testing.T) {
	t.Parallel()
	for name, inFlight := range map[string]codec.Op{"an acquire": codec.OpAcquire, "a release": codec.OpRelease} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			listener, _ := listen(t, false)
			ctx, cancel := context.WithCancel(t.Context())
			defer cancel()
			closed := make(chan error, 1)
			go greet(listener, func(conn net.Conn) {
				request, err := readRequest(conn)
				if inFlight == codec.OpRelease {
					_, _ = conn.Write(codec.AppendGranted(nil, 1, request.ID, request.Key))
					_, err = readRequest(conn)
				}
				cancel()
				_, rest := io.Copy(io.Discard, conn)
				closed <- errors.Join(err, rest)
			})
			mustRun(ctx, t, oneSlot(listener.Addr().String(), time.Hour))
			if err := <-closed; err != nil {
				t.Errorf("the server's read ended with %v, want an orderly close", err)
			}
		})
	}
}

func readRequest(conn net.Conn) (request codec.Request, err error) {
	var frame []byte
	for size := 0; size == 0 && err == nil; {
		var next [1]byte
		_, err = conn.Read(next[:])
		frame = append(frame, next[0])
		size, _ = codec.ParseRequest(frame, &request)
	}
	return request, err
}

// A run that fails to open all its connections leaves no port in TIME_WAIT either.
func TestDiscardResets(t *testing.T) {
	t.Parallel()
	listener, _ := listen(t, false)
	closed := make(chan error, 1)
	go greet(listener, func(conn net.Conn) {
		_, err := io.Copy(io.Discard, conn)
		closed <- err
	})
	s, err := new(run).dial(t.Context(), listener.Addr().String(), false)
	if err != nil {
		t.Fatal(err)
	}
	s.discard()
	if err := <-closed; !errors.Is(err, syscall.ECONNRESET) {
		t.Errorf("the server's read ended with %v, want a reset", err)
	}
}

// A caller that verifies the certificate itself needs the name to compare it with.
func TestVerifyConnectionGetsTheDialedName(t *testing.T) {
	t.Parallel()
	listener, encryption := listen(t, true)
	go greet(listener, func(net.Conn) {})
	raw, err := net.Dial("tcp", listener.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	defer raw.Close()
	var got string
	encryption.VerifyConnection = func(state tls.ConnectionState) error {
		got = state.ServerName
		return nil
	}
	if _, err := handshakeTLS(t.Context(), raw, encryption, "node.example:5225"); err != nil {
		t.Fatal(err)
	}
	if want := "node.example"; got != want {
		t.Errorf("VerifyConnection got the name %q, want %q", got, want)
	}
}

// A server that does not read cannot hold back the result of a run with TLS.
func TestBridgeEndsWhileItsWriteBlocks(t *testing.T) {
	t.Parallel()
	listener, encryption := listen(t, true)
	go greet(listener, func(net.Conn) { <-t.Context().Done() })
	r := &run{cfg: Config{TLS: encryption}}
	s, err := r.dial(t.Context(), listener.Addr().String(), false)
	if err != nil {
		t.Fatal(err)
	}
	plain := os.NewFile(uintptr(s.fd), "plain")
	for err == nil { // until all buffers are full
		_ = plain.SetWriteDeadline(time.Now().Add(300 * time.Millisecond))
		_, err = plain.Write(make([]byte, 64<<10))
	}
	plain.Close()
	ended := make(chan struct{})
	go func() {
		r.bridges.wait()
		close(ended)
	}()
	select {
	case <-ended:
	case <-time.After(time.Minute):
		t.Error("the bridge still runs after a minute, want it to end")
	}
}
