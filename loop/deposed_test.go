package loop

import (
	"errors"
	"fmt"
	"io"
	"testing"
	"time"

	"ticketing.example/auth"
	"ticketing.example/cluster/replica"
	"ticketing.example/codec"
	"ticketing.example/shard"
)

const elsewhere = "10.0.0.2:7654"

// A node that does not lead executes nothing: the first request ends the session.
// Keep-alives and errors are as on a node that leads.
func TestNotLeading(t *testing.T) {
	t.Parallel()
	eachSize(t, func(t *testing.T, loops int) {
		srv, log := startMember(t, loops, nil)
		acquire := codec.AppendAcquire(nil, 1, 10, 30, "k")
		release := codec.AppendRelease(nil, 1, "k")
		for _, leader := range []string{"", elsewhere, ""} {
			srv.Follow(leader)
			quiesce(srv)
			for _, frames := range []string{string(acquire), string(release), "\n\n" + string(acquire) + "X", string(release) + string(acquire)} {
				p := dialFollower(t, srv, leader)
				p.send([]byte("\n")) // keep-alive: no answer, no end
				p.wantSilence(srv)
				p.send([]byte(frames))
				if leader == "" {
					p.wantError("no_leader")
				} else {
					p.wantNotice(codec.OpMoved, leader)
				}
			}
			for frames, reason := range map[string]string{
				"X":                           "bad_op",
				"\nA\x00\x00" + "owner678k\n": "bad_lease",
				"A\x00\x01":                   "", // not whole: waits
				"R12345678\n":                 "bad_key",
				"\nX" + "A\x00\x01":           "bad_op",
			} {
				p := dialFollower(t, srv, leader)
				p.send([]byte(frames))
				if reason == "" {
					p.wantSilence(srv)
					p.halfClose()
					reason = "bad_request"
				}
				p.wantError(reason)
			}
		}
		if n := len(log.submitted(srv.loops[0])); n != 0 {
			t.Fatalf("%d turns submitted", n)
		}
		wantNothingLeft(t, srv)
	})
}

// With a secret a node that does not lead does the handshake first.
func TestNotLeadingWithSecret(t *testing.T) {
	secret := []byte("correct horse")
	secrets, err := auth.NewSecrets(secret)
	if err != nil {
		t.Fatal(err)
	}
	srv, _ := startMember(t, 1, func(c *Config) { c.Secrets = secrets })
	srv.Follow(elsewhere)
	quiesce(srv)
	greet := func() (*peer, []byte) {
		p := dial(t, srv)
		return p, auth.AppendResponse(nil, secret, p.nonce())
	}
	p, response := greet()
	p.wantSilence(srv)
	p.send(response)
	p.wantLeader(elsewhere)
	p.wantSilence(srv)
	p.acquire(1, 0, 30, "k")
	p.wantNotice(codec.OpMoved, elsewhere)

	p, _ = greet()
	p.send([]byte("Xcquire\n"))
	p.wantError("auth_failed")

	p, response = greet()
	lead(t, srv, 1, 0)
	srv.Depose(1, replica.Deposed{Proposed: []uint64{0}, Leader: elsewhere})
	p.wantSilence(srv) // a session in its handshake stays open
	p.send(codec.AppendAcquire(response, 1, 0, 30, "k"))
	p.wantLeader(elsewhere)
	p.wantNotice(codec.OpMoved, elsewhere)
}

// dialFollower connects to a node that does not lead; leader is the address that
// it names at once, "" when none is known.
func dialFollower(t *testing.T, srv *Server, leader string) *peer {
	t.Helper()
	p := dial(t, srv)
	if leader != "" {
		p.wantLeader(leader)
	}
	return p
}

func (p *peer) wantLeader(addr string) {
	p.t.Helper()
	if r := p.want(codec.OpLeader); string(r.Text) != addr {
		p.t.Fatalf("the leader is %q, want %q", r.Text, addr)
	}
}

// When leadership is lost, a session gets L if one of its requests may have been executed,
// and else M.
func TestDeposed(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		name string
		// ask leaves requests undecided in the first shard and returns their client.
		ask  func(e *deposing) *peer
		lost bool // if it was proposed
	}{
		{"idle", func(e *deposing) *peer { return e.client() }, false},
		{"keep-alive only", func(e *deposing) *peer { p := e.client(); p.send([]byte("\n\n")); return p }, false},
		{"a grant", func(e *deposing) *peer {
			p := e.client()
			p.acquire(1, 0, 30, e.free)
			e.turn()
			return p
		}, true},
		{"a release", func(e *deposing) *peer {
			p := e.client()
			p.release(1, e.held)
			e.turn()
			return p
		}, true},
		{"an extension", func(e *deposing) *peer {
			p := e.client()
			p.send(codec.AppendExtend(nil, 1, 300, e.held))
			e.turn()
			return p
		}, true},
		{"a refusal", func(e *deposing) *peer {
			p := e.client()
			p.acquire(1, 0, 30, e.held)
			e.turn()
			return p
		}, false},
		{"not held", func(e *deposing) *peer {
			p := e.client()
			p.release(99, e.held)
			e.turn()
			return p
		}, false},
		{"a waiter", func(e *deposing) *peer {
			p := e.client()
			p.acquire(1, 200, 30, e.held)
			e.turn()
			e.log.confirm(e.l)
			return p
		}, false},
		{"a waiter that is not confirmed", func(e *deposing) *peer {
			p := e.client()
			p.acquire(1, 200, 30, e.held)
			e.turn()
			return p
		}, false},
		{"a waiter with a grant", func(e *deposing) *peer {
			p, q := e.client(), e.client()
			p.acquire(1, 200, 30, e.held)
			e.turn()
			e.log.confirm(e.l)
			quiesce(e.srv)
			q.release(1, e.held)
			e.turn()
			e.others = append(e.others, q)
			return p
		}, true},
		{"a waiter whose grant was confirmed, and who asked for another", func(e *deposing) *peer {
			p, q := e.client(), e.client()
			p.acquire(1, 200, 30, e.held)
			e.turn()
			q.release(1, e.held)
			e.turn()
			e.log.confirm(e.l)
			q.want(codec.OpReleased)
			p.want(codec.OpGranted)
			p.acquire(2, 200, 30, e.held)
			e.turn()
			return p
		}, false},
		{"a refusal and a grant", func(e *deposing) *peer {
			p := e.client()
			p.acquire(1, 0, 30, e.held)
			e.turn()
			p.acquire(2, 0, 30, e.free)
			e.turn()
			return p
		}, true},
		{"half-closed, a grant", func(e *deposing) *peer {
			p := e.client()
			p.acquire(1, 0, 30, e.free)
			p.halfClose()
			e.turn()
			return p
		}, true},
	} {
		t.Run(c.name, func(t *testing.T) {
			eachSize(t, func(t *testing.T, loops int) {
				for _, proposed := range []bool{false, true} {
					for _, leader := range []string{"", elsewhere} {
						e := newDeposing(t, loops)
						p := c.ask(e)
						d := e.log.unproposed(leader)
						if proposed {
							d = e.log.proposed(leader)
						}
						lost := c.lost && proposed
						if lost && leader == "" {
							lengthenLeaderTimeouts(e.srv)
						}
						e.srv.Depose(1, d)
						switch {
						case !lost && leader == "":
							p.wantError("no_leader")
						case !lost:
							p.wantNotice(codec.OpMoved, leader)
						case leader == "":
							quiesce(e.srv)
							p.wantSilence(e.srv)
							e.srv.Follow(elsewhere)
							fallthrough
						default:
							p.wantNotice(codec.OpLeader, elsewhere)
						}
						for _, q := range e.others {
							q.next()
							q.wantEnd()
						}
						e.finish()
					}
				}
			})
		})
	}
}

// deposing is a leader with a key held, whose token 1 is known.
type deposing struct {
	t          *testing.T
	srv        *Server
	log        *heldLog
	l          *loop // the loop whose shard has the keys
	held, free string
	turns      int
	others     []*peer
}

func newDeposing(t *testing.T, loops int) *deposing {
	t.Helper()
	srv, log := startMember(t, loops, func(c *Config) { c.MaxHold = time.Hour })
	e := &deposing{t: t, srv: srv, log: log, l: srv.loops[0]}
	keys := keysOf(e.l, 2)
	e.held, e.free = keys[0], keys[1]
	lead(t, srv, 1, 1, replica.Held{Key: e.held, Token: 1, Lease: 250 * time.Second})
	return e
}

// client returns one on the loop farthest from the keys.
func (e *deposing) client() *peer { return dialTo(e.t, e.srv, e.srv.loops[len(e.srv.loops)-1]) }

// turn waits for the next turn of the shard.
func (e *deposing) turn() {
	e.t.Helper()
	e.turns++
	e.log.await(e.l, e.turns)
}

// finish checks that nothing is left of the epoch.
func (e *deposing) finish() {
	e.t.Helper()
	wantNothingLeft(e.t, e.srv)
	if n := e.srv.budgets.Keys.Used(); n != 0 {
		e.t.Fatalf("%d keys are left", n)
	}
	for _, l := range e.srv.loops {
		if n := queryLoop(l, func() int { return l.member.turns.Len() + l.shard.Keys() + l.shard.Waiters() }); n != 0 {
			e.t.Fatalf("%d things left on loop %d", n, l.idx)
		}
	}
}

// A confirmed answer is sent before the last frame of the session.
func TestConfirmedBeforeDeposed(t *testing.T) {
	eachSize(t, func(t *testing.T, loops int) {
		e := newDeposing(t, loops)
		p := e.client()
		p.acquire(1, 0, 30, e.free)
		e.turn()
		p.release(1, e.held)
		e.turn()
		d := e.log.proposed(elsewhere)
		goOn := stall(t, e.l)
		e.srv.Confirm(0, 1)
		e.srv.Depose(1, d)
		goOn()
		p.want(codec.OpGranted)
		p.wantNotice(codec.OpLeader, elsewhere)
		e.finish()
	})
}

// waitsForLeader returns a client that is due an L, while no leader is known.
func waitsForLeader(t *testing.T) (*deposing, *peer) {
	t.Helper()
	e := newDeposing(t, 1)
	p := e.client()
	p.acquire(1, 0, 30, e.free)
	e.turn()
	lengthenLeaderTimeouts(e.srv)
	e.srv.Depose(1, e.log.proposed(""))
	quiesce(e.srv)
	return e, p
}

// A session that is due an L is closed without it if no leader is known after 2 s.
func TestLostWithoutLeader(t *testing.T) {
	t.Parallel()
	e := newDeposing(t, 1)
	p := e.client()
	p.acquire(1, 0, 30, e.free)
	e.turn()
	start := time.Now()
	e.srv.Depose(1, e.log.proposed(""))
	p.wantEnd()
	if d := time.Since(start); d < lostLeaderTimeout {
		t.Fatalf("ended after %v", d)
	}
	e.finish()
}

// Those 2 s count, and not the 10 s that a session has for its last replies.
func TestEndOfTheWaitForALeader(t *testing.T) {
	e, p := waitsForLeader(t)
	if !queryLoop(e.l, func() bool {
		e.l.member.lostUntil = e.l.now
		for i := range e.l.slots {
			if s := e.l.slots[i].session; s != nil && s.state == ending {
				e.l.member.resolveLastFrame(s)
				return s.state == closed
			}
		}
		return false
	}) {
		t.Error("the session waits on")
	}
	p.wantEnd()
	e.finish()
}

// A client that closes its side while an L is due to it still gets the L.
func TestLostAndHalfClosed(t *testing.T) {
	e, p := waitsForLeader(t)
	p.halfClose()
	quiesce(e.srv)
	e.srv.Follow(elsewhere)
	p.wantNotice(codec.OpLeader, elsewhere)
}

// Leadership is lost while sessions with undecided requests end by an error or the drain.
func TestDeposedWhileFailing(t *testing.T) {
	eachSize(t, func(t *testing.T, loops int) {
		for _, proposed := range []bool{false, true} {
			e := newDeposing(t, loops)
			p, q := e.client(), e.client()
			p.send(append(codec.AppendAcquire(nil, 1, 0, 30, e.free), 'X'))
			e.turn()
			q.release(1, e.held)
			e.turn()
			home := e.srv.loops[loops-1]
			queryLoop(home, func() bool { home.drain(); return true })
			p.wantSilence(e.srv)
			d := e.log.unproposed(elsewhere)
			if proposed {
				d = e.log.proposed(elsewhere)
			}
			e.srv.Depose(1, d)
			p.wantError("bad_op")
			if proposed {
				q.wantNotice(codec.OpLeader, elsewhere)
			} else {
				q.wantError("not_active")
			}
			e.finish()
		}
	})
}

// No session ends before the slowest loop has given up its shard, because only this loop
// knows which requests were lost. Requests that reach it meanwhile are not executed.
func TestDeposedWaitsForEveryLoop(t *testing.T) {
	e := newDeposing(t, 3)
	p, w, q := e.client(), e.client(), e.client()
	p.acquire(1, 0, 30, e.free)
	e.turn()
	goOn := stall(t, e.l)
	w.acquire(2, 100, 30, e.free) // on its way to the loop that is stalled
	home := e.srv.loops[2]
	eventually(t, "it is asked", func() bool { return e.srv.budgets.Acquires.Used() == 2 })
	e.srv.Depose(1, e.log.proposed(""))
	eventually(t, "the others have given up", func() bool {
		return queryLoop(home, func() bool { return home.member.steppedDown == 2 })
	})
	e.srv.Follow(elsewhere) // the loops name the leader to no client before all of them have given up
	q.acquire(3, 0, 30, "any")
	n := 0
	for _, c := range []*peer{p, w, q} {
		c := c.Conn
		_ = c.SetReadDeadline(time.Now().Add(20 * time.Millisecond))
		if _, err := c.Read(make([]byte, 1)); errors.Is(err, io.EOF) || err == nil {
			n++
		}
		_ = c.SetReadDeadline(time.Now().Add(replyTimeout))
	}
	if n > 0 {
		t.Fatalf("%d clients were told before all loops have given up", n)
	}
	goOn()
	p.wantNotice(codec.OpLeader, elsewhere)
	w.wantNotice(codec.OpMoved, elsewhere)
	q.wantNotice(codec.OpMoved, elsewhere)
	e.finish()
}

// A session that waits for the release lane when leadership is lost closes, and the lane is
// free again.
func TestDeposedWithFullLane(t *testing.T) {
	eachSize(t, func(t *testing.T, loops int) {
		e := newDeposing(t, loops)
		p, p2, q := e.client(), e.client(), e.client()
		var b []byte
		for i := range maxDue {
			b = codec.AppendRelease(b, uint64(1e9+i), e.held)
		}
		p.send(b)
		p2.send(b)
		eventually(t, "the lane is full", func() bool { return e.srv.budgets.Releases.Used() == 512 })
		q.release(1, e.held)
		home := e.srv.loops[loops-1]
		eventually(t, "the next one is blocked", func() bool { return queryLoop(home, func() bool { return len(inLane(home)) == 1 }) })
		e.srv.Depose(1, e.log.proposed(elsewhere))
		for _, c := range []*peer{p, p2, q} {
			c.wantNotice(codec.OpMoved, elsewhere)
		}
		e.finish()
	})
}

// The next leader is this node again. A session that waits for its address ends without one, and is not
// told that nothing was executed if something may have been.
func TestLeadAgainWhileSessionsEnd(t *testing.T) {
	eachSize(t, func(t *testing.T, loops int) {
		e := newDeposing(t, loops)
		lengthenLeaderTimeouts(e.srv)
		lost, moved := e.client(), e.client()
		lost.acquire(1, 0, 30, e.free)
		e.turn()
		moved.acquire(2, 100, 30, e.held)
		e.turn()
		home := e.srv.loops[loops-1]
		each := func(f func(*session)) {
			queryLoop(home, func() bool {
				for i := range home.slots {
					if s := home.slots[i].session; s != nil {
						f(s)
					}
				}
				return true
			})
		}
		each(func(s *session) { s.inFlight++ }) // simulates a request that another loop has yet to answer
		e.srv.Depose(1, e.log.proposed(""))
		lead(t, e.srv, 2, 2)
		each(func(s *session) { home.answer(&message{session: s.id, outcome: shard.Undone}) })
		lost.wantEnd()
		moved.wantError("no_leader")
		e.finish()
	})
}

// The last answer to a session comes from a loop that gives up first. The session ends only when
// its own loop has given up too, and knows the leader.
func TestDeposedOneLoopAfterAnother(t *testing.T) {
	e := newDeposing(t, 3)
	p := e.client()
	p.release(1, e.held)
	e.turn()
	home := e.srv.loops[2]
	queryLoop(home, func() bool { home.drain(); return true })
	d := e.log.proposed(elsewhere)
	e.srv.leadership.epoch.Store(0)
	e.srv.leadership.deposed = make(chan struct{})
	e.srv.leadership.steppingDown.Store(3)
	for _, l := range e.srv.loops {
		queryLoop(l, func() bool { l.member.stepDown(d); return true })
		quiesce(e.srv)
	}
	p.wantNotice(codec.OpLeader, elsewhere)
	e.finish()
}

// A later epoch starts from the replicated state alone: its keys with
// their full leases, its counter, and none of what was never committed.
func TestLeadAgain(t *testing.T) {
	eachSize(t, func(t *testing.T, loops int) {
		e := newDeposing(t, loops)
		p := e.client()
		p.acquire(1, 0, 30, e.free)
		e.turn()
		goOn := stall(t, e.l)
		e.srv.Depose(7, replica.Deposed{Proposed: make([]uint64, loops)}) // not our epoch
		e.srv.Depose(1, e.log.unproposed(elsewhere))
		e.srv.Depose(1, e.log.proposed(elsewhere)) // again
		led := make(chan error, 1)
		var held []replica.Held
		for i := range 100 {
			held = append(held, replica.Held{Key: fmt.Sprint("held-", i), Token: uint64(i + 1), Lease: 250 * time.Second})
		}
		go func() {
			led <- e.srv.Lead(2, replica.State{Counter: 1000, Keys: func(yield func(replica.Held) bool) {
				for _, h := range held {
					if !yield(h) {
						return
					}
				}
			}})
		}()
		select {
		case err := <-led:
			t.Fatalf("leads again before it has given up: %v", err)
		case <-time.After(10 * time.Millisecond):
		}
		goOn()
		p.wantNotice(codec.OpMoved, elsewhere)
		if err := <-led; err != nil {
			t.Fatal(err)
		}
		if e.srv.Leading() != 2 {
			t.Fatalf("leads %d", e.srv.Leading())
		}
		if n := e.srv.budgets.Keys.Used(); n != 100 {
			t.Fatalf("%d keys, want 100", n)
		}
		before := len(e.log.submitted(e.l))
		p = e.client()
		p.acquire(2, 0, 30, e.free)
		turn := e.log.await(e.l, before+1)
		if got, want := e.log.submitted(e.l)[before], fmt.Sprintf("g %s 1001;", e.free); got != want || turn.Epoch != 2 {
			t.Fatalf("epoch %d: records %q, want %q", turn.Epoch, got, want)
		}
		p.wantSilence(e.srv)
		e.log.confirm(e.l)
		if g := p.want(codec.OpGranted); g.Token != 1001 {
			t.Fatalf("token %d", g.Token)
		}
	})
}

// A new leader takes no request before each of its loops has its keys: a loop without them gives no answer.
func TestLeadWaitsForEveryLoop(t *testing.T) {
	srv, _ := startMember(t, 2, nil)
	here, there := srv.loops[0], srv.loops[1]
	goOn := stall(t, there)
	led := make(chan error, 1)
	go func() { led <- srv.Lead(1, replica.State{Keys: func(func(replica.Held) bool) {}}) }()
	eventually(t, "the first loop has its keys", func() bool { return queryLoop(here, here.member.decides) })
	if queryLoop(here, here.member.leads) {
		t.Error("it takes requests, and the other loop cannot answer them")
	}
	goOn()
	if err := <-led; err != nil {
		t.Fatal(err)
	}
}

// All nodes of a cluster have the same limit of keys.
func TestClusterMaxKeys(t *testing.T) {
	cfg := Defaults()
	cfg.MaxKeys, cfg.Replica = ClusterMaxKeys, &heldLog{}
	if err := cfg.Validate(); err != nil {
		t.Fatal(err)
	}
	if cfg.MaxKeys++; cfg.Validate() == nil {
		t.Fatalf("%d keys are allowed in a cluster", cfg.MaxKeys)
	}
	if cfg.Replica = nil; cfg.Validate() != nil {
		t.Fatalf("%d keys are not allowed on a single node", cfg.MaxKeys)
	}
}
