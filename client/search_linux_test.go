package client_test

import (
	"io"
	"net"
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

// The client knows the leader by its IP address, and a follower redirects to its host name.
func TestClient_2_13_ASilentLeaderIsNotItsOwnSuccessor(t *testing.T) {
	need.Slow(t)
	t.Parallel()
	leader, leaderPort, followerPort := scripted.New(), servertest.Listen(t), servertest.Listen(t)
	defer leader.Close()
	defer leaderPort.Close()
	defer followerPort.Close()
	leader.Level2()
	go leader.Serve(leaderPort)
	var redirects atomic.Int64
	go redirect(followerPort, strings.Replace(leaderPort.Addr().String(), "127.0.0.1", "localhost", 1), &redirects)
	leader.Script(scripted.Honest(), scripted.Choose(func(scripted.Frame) scripted.Order {
		servertest.Until(func() bool { return redirects.Load() >= 2 }) // the first one has led to an answered hello
		return scripted.Honest()
	}))

	c := realClient(t, client.Config{Addrs: []string{leaderPort.Addr().String(), followerPort.Addr().String()}})
	take(t, c, "first")
	if _, err := c.Acquire(t.Context(), "k", 0, client.Wait(time.Minute)); err != nil || redirects.Load() < 2 {
		t.Errorf("after %d redirects: %v; want a grant on the connection that was silent", redirects.Load(), err)
	}
}

// redirect answers each connection as a follower does.
func redirect(l net.Listener, leader string, count *atomic.Int64) {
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
