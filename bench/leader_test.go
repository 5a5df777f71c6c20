package bench

import (
	"context"
	"errors"
	"io"
	"net"
	"strings"
	"testing"
	"time"

	"ticketing.example/auth"
)

// answering is a server that reads a release and answers always the same.
func answering(t *testing.T, answer string) string {
	t.Helper()
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { ln.Close() })
	go func() {
		for {
			conn, err := ln.Accept()
			if err != nil {
				return
			}
			go func() {
				io.WriteString(conn, auth.OpenGreeting)
				io.ReadFull(conn, make([]byte, len("R--------ticketing/bench\n")))
				io.WriteString(conn, answer)
				conn.(*net.TCPConn).CloseWrite()
				io.Copy(io.Discard, conn) // a close with unread requests would reset the connection
				conn.Close()
			}()
		}
	}()
	return ln.Addr().String()
}

// The run loads the leader, even one that only a redirect names.
func TestTheLeaderIsFound(t *testing.T) {
	leader := serve(t, nil)
	follower := answering(t, "L"+leader+"\n\nM"+leader+"\n")
	lost := answering(t, "Eno_leader\n")
	for name, addrs := range map[string][]string{
		"first":         {leader, lost},
		"last":          {lost, follower, leader},
		"only follower": {follower},
		"pointed to":    {lost, follower},
		"seen before":   {follower, leader},
	} {
		cfg := small(leader)
		cfg.Addrs = addrs
		result, err := Run(t.Context(), cfg)
		if err != nil {
			t.Errorf("%s: Run failed: %v", name, err)
			continue
		}
		if result.Counts.Released != cfg.Ops {
			t.Errorf("%s: %d locks were released, want %d", name, result.Counts.Released, cfg.Ops)
		}
		if result.Setup.Addr != leader {
			t.Errorf("%s: the load went to %s, want the leader %s", name, result.Setup.Addr, leader)
		}
	}
}

func TestNoLeaderIsFound(t *testing.T) {
	lost := answering(t, "Eno_leader\n")
	one := answering(t, "M127.0.0.1:1\n")
	circle := answering(t, "M"+one+"\n")
	for says, addrs := range map[string][]string{
		"E no_leader":                  {lost, answering(t, "Eno_leader\n")},
		"connection refused":           {one, lost},
		"it does not lead, 127.0.0.1:": {circle, one},
		"is answered with R":           {answering(t, "R\x00\x00\x00\x00\x00\x00\x00\x00ticketing/bench\n"), lost},
		"EOF":                          {answering(t, ""), lost},
	} {
		cfg := small(lost)
		cfg.Addrs = addrs
		if _, err := Run(t.Context(), cfg); !errors.Is(err, ErrNoSession) || !strings.Contains(err.Error(), says) {
			t.Errorf("%v, want %q", err, says)
		}
	}
}

// At this rate, the second connection would get its redirect only after 1000 s.
func TestTheFirstRedirectIsFollowedAtOnce(t *testing.T) {
	leader := serve(t, nil)
	cfg := small(answering(t, "L"+leader+"\n\nM"+leader+"\n"))
	cfg.Connections, cfg.Threads, cfg.Rate = 2, 1, 0.001
	ctx, stop := context.WithTimeout(t.Context(), 20*time.Second)
	defer stop()
	cfg.Progress = func(p Progress) {
		if p.Done > 0 {
			stop()
		}
	}
	if result, err := Run(ctx, cfg); err != nil || result.Setup.Addr != leader {
		t.Errorf("%v; the run has not reached the leader", err)
	}
}

// A second run would hide the change of leader, and any violation before it.
func TestARedirectAfterAGrantIsNotFollowed(t *testing.T) {
	r := &run{cfg: small("old:1")}
	r.raiseTokenFloor(1)
	r.noteRedirect("new:1")
	if leader := r.redirectedTo(); leader != "" {
		t.Errorf("the run starts again at %s", leader)
	}
}
