package loop

import (
	"errors"
	"io"
	"net"
	"os"
	"runtime"
	"slices"
	"testing"
	"time"

	"ticketing.example/codec"
	"ticketing.example/internal/base/invariants"
	"ticketing.example/internal/test/need"
)

// handOverRace is one of package shard's races, on real sockets and two loops: a holder
// on one loop releases many keys while the first waiter of each, on the other loop,
// disconnects or times out. A second waiter must get each key in the end: this finds a
// lost wake-up, a second holder and a key that stays locked. The first waiter releases
// the grants that it has read; the server must release those that it has not.
type handOverRace struct {
	name    string
	leave   func(p *testClient) // how the first waiters leave; nil: they stay
	advance func(srv *Server)   // advances the time meanwhile; may be nil
	lease   uint8               // the holder's lease
	wait    uint8               // the first waiters' wait
}

// handOverRaces are the cases of TestSocketEdges.
var handOverRaces = []handOverRace{
	{"disconnect and grant", func(p *testClient) { _ = p.Conn.(*net.TCPConn).SetLinger(0); p.Close() }, nil, 250, 250},
	{"cancel and hand-over", func(p *testClient) { _ = p.Conn.(*net.TCPConn).CloseWrite() }, nil, 250, 250},
	{"wait end and grant", nil, func(srv *Server) { advanceClock(srv, time.Second) }, 250, 1},
	{"release and expiry", nil, func(srv *Server) { advanceClock(srv, time.Second) }, 1, 250},
}

const (
	raceKeys         = 256 // keys in each round
	firstWaiterLease = 200 // seconds
)

// raceRounds returns how many rounds each race runs. With SOAK, they add up to about a million keys.
func raceRounds() int {
	switch {
	case os.Getenv("SOAK") != "":
		return 1_000_000 / raceKeys
	case invariants.Race:
		return 15
	}
	return 150
}

// A release races with the first waiter's disconnect or timeout, or with the lease's expiry. No key gets two holders,
// and the second waiter gets every key in the end.
func TestSocketEdges(t *testing.T) {
	need.Slow(t)
	for _, e := range handOverRaces {
		t.Run(e.name, func(t *testing.T) {
			r := &raceRig{handOverRace: e, srv: startServer(t, nil), seen: map[string]int{}}
			here, there := r.srv.loops[0], r.srv.loops[1]
			r.keys = append(keysOnLoop(here, raceKeys/2), keysOnLoop(there, raceKeys/2)...)
			r.holder, r.secondWaiter = dialOnLoop(t, r.srv, here), dialOnLoop(t, r.srv, here)
			rounds := raceRounds()
			for n := range rounds {
				if r.firstWaiter == nil || e.leave != nil {
					r.firstWaiter = dialOnLoop(t, r.srv, there)
				}
				r.runRound(t, n)
			}
			t.Log(r.seen)
			if n := r.servedAttempts(); n != r.attempts {
				t.Errorf("%d attempts have %d outcomes", r.attempts, n)
			}
		})
	}
}

// raceRig is one server with three clients.
type raceRig struct {
	handOverRace
	t                                 *testing.T
	srv                               *Server
	keys                              []string
	holder, firstWaiter, secondWaiter *testClient
	attempts                          uint64
	seen                              map[string]int // counts the outcomes that the clients got
}

// runRound runs the race once on every key. n varies the timing.
func (r *raceRig) runRound(t *testing.T, n int) {
	r.t = t
	r.sendAcquires(r.holder, 0, r.lease)
	tokens := map[string]uint64{}
	for range r.keys {
		g := r.holder.wantReply(codec.OpGranted)
		tokens[string(g.Text)] = g.Token
	}
	// On a busy machine a wait or a lease of 1 s may end here already. More than a few seconds must not
	// pass at once: the server may have a part of a frame.
	r.sendAcquires(r.firstWaiter, r.wait, firstWaiterLease)
	r.awaitTrue("the first wait", func() bool { return r.servedAttempts() == r.attempts })
	r.sendAcquires(r.secondWaiter, 250, 250)
	r.awaitTrue("the next wait", func() bool { return r.servedAttempts() == r.attempts })

	done := make(chan struct{})
	go func() {
		defer close(done)
		for begin := time.Now(); time.Since(begin) < time.Duration(n%32)*10*time.Microsecond; {
		}
		if r.leave != nil {
			r.leave(r.firstWaiter)
		} else {
			r.advance(r.srv)
		}
	}()
	for batch := range slices.Chunk(r.keys, 16) {
		var b []byte
		for _, k := range batch {
			b = codec.AppendRelease(b, tokens[k], k)
		}
		r.holder.send(b)
	}
	<-done
	for range r.keys {
		a := r.holder.mustReadReply()
		if r.lease == 250 && a.Op != codec.OpReleased {
			t.Fatalf("%c for a token that holds", a.Op)
		}
		r.seen["holder "+string(a.Op)]++
	}
	r.releaseAllKeys(tokens)
}

// servedAttempts is how many attempts have an outcome or wait.
func (r *raceRig) servedAttempts() (n uint64) {
	for _, l := range r.srv.loops {
		n += runOnLoop(l, func() uint64 {
			c := l.shard.Counters()
			return c.Granted + c.TimedOut + c.Left + uint64(l.shard.Waiters())
		})
	}
	return n
}

// releaseAllKeys has each waiter behind the holder acquire and release every key. tokens has the
// last token of each key.
func (r *raceRig) releaseAllKeys(tokens map[string]uint64) {
	rises := func(g codec.Reply) {
		if g.Token <= tokens[string(g.Text)] {
			r.t.Fatalf("token %d for %q after %d", g.Token, g.Text, tokens[string(g.Text)])
		}
		tokens[string(g.Text)] = g.Token
	}
	got := map[string]uint64{} // the tokens granted to r.secondWaiter
	firsts := r.readFirstWaiterReplies()
	for _, g := range r.readGrantsSoFar(r.secondWaiter) { // the first waiter's grants are not released yet
		rises(g)
		got[string(g.Text)] = g.Token
		if firsts[string(g.Text)].Token != 0 {
			r.t.Fatalf("%q is held by the first and by the next", g.Text)
		}
	}
	var b []byte
	given := 0
	for k, g := range firsts {
		if g.Token != 0 {
			rises(g)
			b = codec.AppendRelease(b, g.Token, k)
			given++
		}
	}
	r.holder.send(b)
	for range given {
		r.holder.wantReply(codec.OpReleased)
	}
	if r.leave != nil && len(firsts) == 0 { // grants may have left to a client that did not read them
		advanceClock(r.srv, firstWaiterLease*time.Second)
	}
	for len(got) < len(r.keys) {
		g := r.secondWaiter.wantReply(codec.OpGranted)
		rises(g)
		got[string(g.Text)] = g.Token
	}
	b = b[:0]
	for k, token := range got {
		b = codec.AppendRelease(b, token, k)
	}
	r.secondWaiter.send(b)
	for range got {
		r.secondWaiter.wantReply(codec.OpReleased)
	}
	r.awaitTrue("all is free", func() bool {
		return r.srv.budgets.Keys.Used() == 0 && r.srv.budgets.Waiters.Used() == 0
	})
}

// readFirstWaiterReplies returns the answers that the first waiters read, by key: each has one,
// unless it left.
func (r *raceRig) readFirstWaiterReplies() map[string]codec.Reply {
	all := map[string]codec.Reply{}
	for {
		if r.leave == nil && len(all) == len(r.keys) {
			return all
		}
		a, err := r.firstWaiter.readReply()
		switch {
		case err == io.EOF && r.leave != nil, errors.Is(err, net.ErrClosed):
			r.seen["first left"] += len(r.keys) - len(all)
			return all
		case err != nil:
			r.t.Fatal(err)
		case all[string(a.Text)].Op != 0 || a.Op != codec.OpGranted && (a.Op != codec.OpTimeout || r.wait == 250):
			r.t.Fatalf("%c for %q after %c", a.Op, a.Text, all[string(a.Text)].Op)
		}
		r.seen["first "+string(a.Op)]++
		all[string(a.Text)] = a
	}
}

// readGrantsSoFar returns the grants that were on their way to p by now.
func (r *raceRig) readGrantsSoFar(p *testClient) (grants []codec.Reply) {
	for _, l := range r.srv.loops { // lets each loop receive its mail
		runOnLoop(l, func() bool { return true })
	}
	for _, k := range []string{r.keys[0], r.keys[len(r.keys)-1]} { // one of each loop
		p.sendRelease(1<<60, k)
		for {
			a := p.mustReadReply()
			if a.Op == codec.OpNotHeld {
				break
			}
			if a.Op != codec.OpGranted {
				r.t.Fatalf("%c for %q", a.Op, a.Text)
			}
			grants = append(grants, a)
		}
	}
	return grants
}

// sendAcquires asks for all keys.
func (r *raceRig) sendAcquires(p *testClient, wait, lease uint8) {
	var b []byte
	for _, k := range r.keys {
		r.attempts++
		b = codec.AppendAcquire(b, r.attempts, wait, lease, k)
	}
	p.send(b)
}

// awaitTrue polls ok without sleeping, and fails the test after replyTimeout.
func (r *raceRig) awaitTrue(what string, ok func() bool) {
	for end := time.Now().Add(replyTimeout); !ok(); runtime.Gosched() {
		if time.Now().After(end) {
			r.t.Fatalf("did not come about: %s", what)
		}
	}
}
