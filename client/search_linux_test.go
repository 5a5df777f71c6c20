package client_test

import (
	"context"
	"io"
	"net"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"ticketing.example/client"
	"ticketing.example/client/scripted"
	"ticketing.example/codec"
	"ticketing.example/internal/test/need"
	"ticketing.example/internal/test/servertest"
)

// The client keeps its connection to a slow leader when a follower redirects it to the same server under another name.
func TestClient_2_13_ASilentLeaderIsNotItsOwnSuccessor(t *testing.T) {
	need.Slow(t)
	t.Parallel()
	leader, leaderPort, followerPort := scripted.New(), servertest.Listen(t), servertest.Listen(t)
	defer leader.Close()
	defer leaderPort.Close()
	defer followerPort.Close()
	go leader.Serve(leaderPort)
	var redirects atomic.Int64
	go serveRedirects(followerPort, strings.Replace(leaderPort.Addr().String(), "127.0.0.1", "localhost", 1), &redirects)
	leader.Script(scripted.Honest(), scripted.Choose(func(scripted.Frame) scripted.Order {
		servertest.Until(func() bool { return redirects.Load() >= 2 }) // the first one has led to an answered hello
		return scripted.Honest()
	}))

	c := mustNewClient(t, client.Config{Addrs: []string{leaderPort.Addr().String(), followerPort.Addr().String()}})
	mustAcquire(t, c, "first")
	if _, err := c.Acquire(t.Context(), "k", 0, client.Wait(time.Minute)); err != nil || redirects.Load() < 2 {
		t.Errorf("after %d redirects: %v; want a grant on the connection that was silent", redirects.Load(), err)
	}
}

// With max_connections = 1, the connection that searches for a new leader replaces the silent one, and carries the
// release. The server decides that at the frame behind the first hello (E12.4).
func TestClient_7_7_APollTakesOverAChannelAtMaxConnections(t *testing.T) {
	need.Slow(t)
	t.Parallel()
	dir := t.TempDir()
	files := map[string]string{"secret": "hush", "access.toml": "[users.a]\nsecret_file='secret'\nprefixes=['']\nmax_connections=1"}
	for name, text := range files {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	server := servertest.Start(t, "ACCESS_FILE="+filepath.Join(dir, "access.toml"))
	var first, withholding atomic.Pointer[withholdingConn]
	dial := func(ctx context.Context, _, addr string) (net.Conn, error) {
		if addr == "old:1" && first.Load() != nil {
			return nil, scripted.ErrRefused
		}
		conn, err := client.Dial(ctx, server.Client)
		if err != nil || addr != "old:1" {
			return conn, err
		}
		context.AfterFunc(t.Context(), func() { conn.Close() })
		first.Store(&withholdingConn{conn.(*net.TCPConn), &withholding, make(chan []byte, 100)})
		return first.Load(), nil
	}
	c := mustNewClient(t, client.Config{Addrs: []string{"old:1", "new:1"}, Secret: []byte("hush"), Sessions: 1, DialContext: dial})
	ticket := mustAcquire(t, c, "k")
	ctx, leave := context.WithCancel(t.Context())
	go c.Acquire(ctx, "k", 0, client.Wait(time.Minute)) // only a takeover closes a connection with a request in flight
	awaitWaiters(t, c, "k", 1)
	withholding.Store(first.Load())
	leave()
	if err := ticket.Release(t.Context()); err != nil || c.Stats().Connects != 2 {
		t.Errorf("after %d connections: %v; want the release on the second", c.Stats().Connects, err)
	}
}

// serveRedirects redirects each connection to leader, as a follower does. It counts those that have closed.
func serveRedirects(l net.Listener, leader string, count *atomic.Int64) {
	for {
		conn, err := l.Accept()
		if err != nil {
			return
		}
		_, _ = conn.Write(codec.AppendMoved([]byte("none no_nonce\n"), leader))
		_, _ = io.Copy(io.Discard, conn)
		conn.Close()
		count.Add(1)
	}
}
