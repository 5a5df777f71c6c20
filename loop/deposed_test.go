package loop

import (
	"errors"
	"fmt"
	"io"
	"testing"
	"time"

	"ticketing.example/auth"
	"ticketing.example/codec"
	"ticketing.example/internal/replica"
	"ticketing.example/shard"
)

// A node that does not lead executes nothing: the first request ends the session.
// Keep-alives and errors are as on a node that leads.
func TestNotLeading(t *testing.T) {
	t.Parallel()
	forEachLoopCount(t, func(t *testing.T, loops int) {
		srv, log := startFollower(t, loops, nil)
		acquire := codec.AppendAcquire(nil, 1, 10, 30, "k")
		release := codec.AppendRelease(nil, 1, "k")
		for _, leader := range []string{"", otherLeader, ""} {
			srv.Follow(leader)
			awaitLoopsIdle(srv)
			for _, frames := range []string{string(acquire), string(release), "\n\n" + string(acquire) + "X", string(release) + string(acquire)} {
				p := dialFollower(t, srv, leader)
				p.send([]byte("\n")) // keep-alive: no answer, no end
				p.wantNoReplyYet(srv)
				p.send([]byte(frames))
				if leader == "" {
					p.wantErrorAndEOF("no_leader")
				} else {
					p.wantNoticeAndEOF(codec.OpMoved, leader)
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
					p.wantNoReplyYet(srv)
					p.halfClose()
					reason = "bad_request"
				}
				p.wantErrorAndEOF(reason)
			}
		}
		if n := len(log.submittedTurns(srv.loops[0])); n != 0 {
			t.Fatalf("%d turns submitted", n)
		}
		awaitNoPendingRequests(t, srv)
	})
}

// With a secret a node that does not lead does the handshake first.
func TestNotLeadingWithSecret(t *testing.T) {
	secret := []byte("correct horse")
	secrets, err := auth.NewSecrets(secret)
	if err != nil {
		t.Fatal(err)
	}
	srv, _ := startFollower(t, 1, func(c *Config) { c.Secrets = secrets })
	srv.Follow(otherLeader)
	awaitLoopsIdle(srv)
	greet := func() (*testClient, []byte) {
		p := dial(t, srv)
		return p, auth.AppendResponse(nil, secret, p.mustReadNonce())
	}
	p, response := greet()
	p.wantNoReplyYet(srv)
	p.send(response)
	p.wantLeaderNotice(otherLeader)
	p.wantNoReplyYet(srv)
	p.sendAcquire(1, 0, 30, "k")
	p.wantNoticeAndEOF(codec.OpMoved, otherLeader)

	p, _ = greet()
	p.send([]byte("Xcquire\n"))
	p.wantErrorAndEOF("auth_failed")

	p, response = greet()
	mustLead(t, srv, 1, 0)
	srv.Depose(1, replica.Deposed{Proposed: []uint64{0}, Leader: otherLeader})
	p.wantNoReplyYet(srv) // a session in its handshake stays open
	p.send(codec.AppendAcquire(response, 1, 0, 30, "k"))
	p.wantLeaderNotice(otherLeader)
	p.wantNoticeAndEOF(codec.OpMoved, otherLeader)
}

// dialFollower connects to a node that does not lead; leader is the address that
// it names at once, "" when none is known.
func dialFollower(t *testing.T, srv *Server, leader string) *testClient {
	t.Helper()
	p := dial(t, srv)
	if leader != "" {
		p.wantLeaderNotice(leader)
	}
	return p
}

// wantLeaderNotice checks that the next frame is L with this address.
func (p *testClient) wantLeaderNotice(addr string) {
	p.t.Helper()
	if r := p.wantReply(codec.OpLeader); string(r.Text) != addr {
		p.t.Fatalf("the leader is %q, want %q", r.Text, addr)
	}
}

// When leadership is lost, a session gets L (outcome unknown) if one of its requests may still commit. Otherwise it
// gets M (not executed), or E no_leader if no leader is known.
func TestDeposed(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		name string
		// sendRequests leaves requests unconfirmed in the first shard and returns their client.
		sendRequests  func(rig *leaderRig) *testClient
		indeterminate bool // the outcome is unknown if the requests were proposed
	}{
		{"idle", func(rig *leaderRig) *testClient { return rig.dial() }, false},
		{"keep-alive only", func(rig *leaderRig) *testClient { p := rig.dial(); p.send([]byte("\n\n")); return p }, false},
		{"a grant", func(rig *leaderRig) *testClient {
			p := rig.dial()
			p.sendAcquire(1, 0, 30, rig.freeKey)
			rig.awaitNextTurn()
			return p
		}, true},
		{"a release", func(rig *leaderRig) *testClient {
			p := rig.dial()
			p.sendRelease(1, rig.heldKey)
			rig.awaitNextTurn()
			return p
		}, true},
		{"an extension", func(rig *leaderRig) *testClient {
			p := rig.dial()
			p.send(codec.AppendExtend(nil, 1, 300, rig.heldKey))
			rig.awaitNextTurn()
			return p
		}, true},
		{"a refusal", func(rig *leaderRig) *testClient {
			p := rig.dial()
			p.sendAcquire(1, 0, 30, rig.heldKey)
			rig.awaitNextTurn()
			return p
		}, false},
		{"not held", func(rig *leaderRig) *testClient {
			p := rig.dial()
			p.sendRelease(99, rig.heldKey)
			rig.awaitNextTurn()
			return p
		}, false},
		{"a waiter", func(rig *leaderRig) *testClient {
			p := rig.dial()
			p.sendAcquire(1, 200, 30, rig.heldKey)
			rig.awaitNextTurn()
			rig.log.confirmLoop(rig.keyLoop)
			return p
		}, false},
		{"a waiter that is not confirmed", func(rig *leaderRig) *testClient {
			p := rig.dial()
			p.sendAcquire(1, 200, 30, rig.heldKey)
			rig.awaitNextTurn()
			return p
		}, false},
		{"a waiter with a grant", func(rig *leaderRig) *testClient {
			p, q := rig.dial(), rig.dial()
			p.sendAcquire(1, 200, 30, rig.heldKey)
			rig.awaitNextTurn()
			rig.log.confirmLoop(rig.keyLoop)
			awaitLoopsIdle(rig.srv)
			q.sendRelease(1, rig.heldKey)
			rig.awaitNextTurn()
			rig.otherClients = append(rig.otherClients, q)
			return p
		}, true},
		{"a waiter whose grant was confirmed, and who asked for another", func(rig *leaderRig) *testClient {
			p, q := rig.dial(), rig.dial()
			p.sendAcquire(1, 200, 30, rig.heldKey)
			rig.awaitNextTurn()
			q.sendRelease(1, rig.heldKey)
			rig.awaitNextTurn()
			rig.log.confirmLoop(rig.keyLoop)
			q.wantReply(codec.OpReleased)
			p.wantReply(codec.OpGranted)
			p.sendAcquire(2, 200, 30, rig.heldKey)
			rig.awaitNextTurn()
			return p
		}, false},
		{"a refusal and a grant", func(rig *leaderRig) *testClient {
			p := rig.dial()
			p.sendAcquire(1, 0, 30, rig.heldKey)
			rig.awaitNextTurn()
			p.sendAcquire(2, 0, 30, rig.freeKey)
			rig.awaitNextTurn()
			return p
		}, true},
		{"half-closed, a grant", func(rig *leaderRig) *testClient {
			p := rig.dial()
			p.sendAcquire(1, 0, 30, rig.freeKey)
			p.halfClose()
			rig.awaitNextTurn()
			return p
		}, true},
	} {
		t.Run(c.name, func(t *testing.T) {
			forEachLoopCount(t, func(t *testing.T, loops int) {
				for _, proposed := range []bool{false, true} {
					for _, leader := range []string{"", otherLeader} {
						rig := startLeaderRig(t, loops)
						p := c.sendRequests(rig)
						d := rig.log.withPendingDropped(leader)
						if proposed {
							d = rig.log.withPendingProposed(leader)
						}
						indeterminate := c.indeterminate && proposed
						if indeterminate && leader == "" {
							lengthenLeaderTimeouts(rig.srv)
						}
						rig.srv.Depose(1, d)
						switch {
						case !indeterminate && leader == "":
							p.wantErrorAndEOF("no_leader")
						case !indeterminate:
							p.wantNoticeAndEOF(codec.OpMoved, leader)
						case leader == "":
							awaitLoopsIdle(rig.srv)
							p.wantNoReplyYet(rig.srv)
							rig.srv.Follow(otherLeader)
							fallthrough
						default:
							p.wantNoticeAndEOF(codec.OpLeader, otherLeader)
						}
						for _, q := range rig.otherClients {
							q.mustReadReply()
							q.wantEOF()
						}
						rig.wantNoStateLeft()
					}
				}
			})
		})
	}
}

// A confirmed answer is sent before the last frame of the session.
func TestConfirmedBeforeDeposed(t *testing.T) {
	forEachLoopCount(t, func(t *testing.T, loops int) {
		rig := startLeaderRig(t, loops)
		p := rig.dial()
		p.sendAcquire(1, 0, 30, rig.freeKey)
		rig.awaitNextTurn()
		p.sendRelease(1, rig.heldKey)
		rig.awaitNextTurn()
		d := rig.log.withPendingProposed(otherLeader)
		resume := stallLoop(t, rig.keyLoop)
		rig.srv.Confirm(0, 1)
		rig.srv.Depose(1, d)
		resume()
		p.wantReply(codec.OpGranted)
		p.wantNoticeAndEOF(codec.OpLeader, otherLeader)
		rig.wantNoStateLeft()
	})
}

// startDeposedWithGrantInDoubt returns a former leader that knows no successor, and a client whose grant may still
// commit. The client is due an L.
func startDeposedWithGrantInDoubt(t *testing.T) (*leaderRig, *testClient) {
	t.Helper()
	rig := startLeaderRig(t, 1)
	p := rig.dial()
	p.sendAcquire(1, 0, 30, rig.freeKey)
	rig.awaitNextTurn()
	lengthenLeaderTimeouts(rig.srv)
	rig.srv.Depose(1, rig.log.withPendingProposed(""))
	awaitLoopsIdle(rig.srv)
	return rig, p
}

// After leadership is lost, a session with a grant in doubt waits 2 s for the next leader's address. Then it is closed
// without a reply.
func TestGrantInDoubtGetsNoReplyWithoutANewLeader(t *testing.T) {
	t.Parallel()
	rig := startLeaderRig(t, 1)
	p := rig.dial()
	p.sendAcquire(1, 0, 30, rig.freeKey)
	rig.awaitNextTurn()
	start := time.Now()
	rig.srv.Depose(1, rig.log.withPendingProposed(""))
	p.wantEOF()
	if d := time.Since(start); d < lostLeaderTimeout {
		t.Fatalf("ended after %v", d)
	}
	rig.wantNoStateLeft()
}

// A session that waits for the next leader's address is closed when that wait (2 s) times out. It does not get the 10 s
// that a session has for its last replies.
func TestSessionClosesWhenItsWaitForALeaderTimesOut(t *testing.T) {
	rig, p := startDeposedWithGrantInDoubt(t)
	if !runOnLoop(rig.keyLoop, func() bool {
		rig.keyLoop.member.lostUntil = rig.keyLoop.now
		for i := range rig.keyLoop.slots {
			if s := rig.keyLoop.slots[i].session; s != nil && s.state == ending {
				rig.keyLoop.member.resolveLastFrame(s)
				return s.state == closed
			}
		}
		return false
	}) {
		t.Error("the session waits on")
	}
	p.wantEOF()
	rig.wantNoStateLeft()
}

// A client that half-closes while its grant is in doubt is still told the next leader.
func TestHalfClosedClientLearnsTheNextLeader(t *testing.T) {
	rig, p := startDeposedWithGrantInDoubt(t)
	p.halfClose()
	awaitLoopsIdle(rig.srv)
	rig.srv.Follow(otherLeader)
	p.wantNoticeAndEOF(codec.OpLeader, otherLeader)
}

// Leadership is lost while two sessions with unconfirmed requests are closing. The one that sent a bad frame gets its
// error. The drained one gets E not_active only if its request cannot commit, and otherwise L.
func TestDeposedWhileSessionsAreClosing(t *testing.T) {
	forEachLoopCount(t, func(t *testing.T, loops int) {
		for _, proposed := range []bool{false, true} {
			rig := startLeaderRig(t, loops)
			p, q := rig.dial(), rig.dial()
			p.send(append(codec.AppendAcquire(nil, 1, 0, 30, rig.freeKey), 'X'))
			rig.awaitNextTurn()
			q.sendRelease(1, rig.heldKey)
			rig.awaitNextTurn()
			clientLoop := rig.srv.loops[loops-1]
			runOnLoop(clientLoop, func() bool { clientLoop.drain(); return true })
			p.wantNoReplyYet(rig.srv)
			d := rig.log.withPendingDropped(otherLeader)
			if proposed {
				d = rig.log.withPendingProposed(otherLeader)
			}
			rig.srv.Depose(1, d)
			p.wantErrorAndEOF("bad_op")
			if proposed {
				q.wantNoticeAndEOF(codec.OpLeader, otherLeader)
			} else {
				q.wantErrorAndEOF("not_active")
			}
			rig.wantNoStateLeft()
		}
	})
}

// No session ends before the slowest loop has given up its shard, because only this loop
// knows which requests were lost. Requests that reach it meanwhile are not executed.
func TestDeposedWaitsForEveryLoop(t *testing.T) {
	rig := startLeaderRig(t, 3)
	p, w, q := rig.dial(), rig.dial(), rig.dial()
	p.sendAcquire(1, 0, 30, rig.freeKey)
	rig.awaitNextTurn()
	resume := stallLoop(t, rig.keyLoop)
	w.sendAcquire(2, 100, 30, rig.freeKey) // on its way to the loop that is stalled
	clientLoop := rig.srv.loops[2]
	awaitTrue(t, "it is asked", func() bool { return rig.srv.budgets.Acquires.Used() == 2 })
	rig.srv.Depose(1, rig.log.withPendingProposed(""))
	awaitTrue(t, "the others have given up", func() bool {
		return runOnLoop(clientLoop, func() bool { return clientLoop.member.steppedDown == 2 })
	})
	rig.srv.Follow(otherLeader) // the loops name the leader to no client before all of them have given up
	q.sendAcquire(3, 0, 30, "any")
	n := 0
	for _, c := range []*testClient{p, w, q} {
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
	resume()
	p.wantNoticeAndEOF(codec.OpLeader, otherLeader)
	w.wantNoticeAndEOF(codec.OpMoved, otherLeader)
	q.wantNoticeAndEOF(codec.OpMoved, otherLeader)
	rig.wantNoStateLeft()
}

// A session that waits for the release lane when leadership is lost closes, and the lane is
// free again.
func TestDeposedWithFullLane(t *testing.T) {
	forEachLoopCount(t, func(t *testing.T, loops int) {
		rig := startLeaderRig(t, loops)
		p, p2, q := rig.dial(), rig.dial(), rig.dial()
		var b []byte
		for i := range maxDue {
			b = codec.AppendRelease(b, uint64(1e9+i), rig.heldKey)
		}
		p.send(b)
		p2.send(b)
		awaitTrue(t, "the lane is full", func() bool { return rig.srv.budgets.Releases.Used() == 512 })
		q.sendRelease(1, rig.heldKey)
		clientLoop := rig.srv.loops[loops-1]
		awaitTrue(t, "the next one is blocked", func() bool {
			return runOnLoop(clientLoop, func() bool { return len(sessionsWaitingForLane(clientLoop)) == 1 })
		})
		rig.srv.Depose(1, rig.log.withPendingProposed(otherLeader))
		for _, c := range []*testClient{p, p2, q} {
			c.wantNoticeAndEOF(codec.OpMoved, otherLeader)
		}
		rig.wantNoStateLeft()
	})
}

// The next leader is this node again. A session that waits for its address ends without one, and is not
// told that nothing was executed if something may have been.
func TestLeadAgainWhileSessionsEnd(t *testing.T) {
	forEachLoopCount(t, func(t *testing.T, loops int) {
		rig := startLeaderRig(t, loops)
		lengthenLeaderTimeouts(rig.srv)
		lost, moved := rig.dial(), rig.dial()
		lost.sendAcquire(1, 0, 30, rig.freeKey)
		rig.awaitNextTurn()
		moved.sendAcquire(2, 100, 30, rig.heldKey)
		rig.awaitNextTurn()
		clientLoop := rig.srv.loops[loops-1]
		each := func(f func(*session)) {
			runOnLoop(clientLoop, func() bool {
				for i := range clientLoop.slots {
					if s := clientLoop.slots[i].session; s != nil {
						f(s)
					}
				}
				return true
			})
		}
		each(func(s *session) { s.inFlight++ }) // simulates a request that another loop has yet to answer
		rig.srv.Depose(1, rig.log.withPendingProposed(""))
		mustLead(t, rig.srv, 2, 2)
		each(func(s *session) { clientLoop.answer(&message{session: s.id, outcome: shard.Undone}) })
		lost.wantEOF()
		moved.wantErrorAndEOF("no_leader")
		rig.wantNoStateLeft()
	})
}

// The last answer to a session comes from a loop that gives up first. The session ends only when
// its own loop has given up too, and knows the leader.
func TestDeposedOneLoopAfterAnother(t *testing.T) {
	rig := startLeaderRig(t, 3)
	p := rig.dial()
	p.sendRelease(1, rig.heldKey)
	rig.awaitNextTurn()
	clientLoop := rig.srv.loops[2]
	runOnLoop(clientLoop, func() bool { clientLoop.drain(); return true })
	d := rig.log.withPendingProposed(otherLeader)
	rig.srv.leadership.epoch.Store(0)
	rig.srv.leadership.deposed = make(chan struct{})
	rig.srv.leadership.steppingDown.Store(3)
	for _, l := range rig.srv.loops {
		runOnLoop(l, func() bool { l.member.stepDown(d); return true })
		awaitLoopsIdle(rig.srv)
	}
	p.wantNoticeAndEOF(codec.OpLeader, otherLeader)
	rig.wantNoStateLeft()
}

// A later epoch starts from the replicated state alone: its keys with
// their full leases, its counter, and none of what was never committed.
func TestReelectedLeaderStartsFromTheReplicatedState(t *testing.T) {
	forEachLoopCount(t, func(t *testing.T, loops int) {
		rig := startLeaderRig(t, loops)
		p := rig.dial()
		p.sendAcquire(1, 0, 30, rig.freeKey)
		rig.awaitNextTurn()
		resume := stallLoop(t, rig.keyLoop)
		rig.srv.Depose(7, replica.Deposed{Proposed: make([]uint64, loops)}) // not our epoch
		rig.srv.Depose(1, rig.log.withPendingDropped(otherLeader))
		rig.srv.Depose(1, rig.log.withPendingProposed(otherLeader)) // again
		led := make(chan error, 1)
		var held []replica.Held
		for i := range 100 {
			held = append(held, replica.Held{Key: fmt.Sprint("held-", i), Token: uint64(i + 1), Lease: 250 * time.Second})
		}
		go func() {
			led <- rig.srv.Lead(2, replica.State{Counter: 1000, Keys: func(yield func(replica.Held) bool) {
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
		resume()
		p.wantNoticeAndEOF(codec.OpMoved, otherLeader)
		if err := <-led; err != nil {
			t.Fatal(err)
		}
		if rig.srv.Leading() != 2 {
			t.Fatalf("leads %d", rig.srv.Leading())
		}
		if n := rig.srv.budgets.Keys.Used(); n != 100 {
			t.Fatalf("%d keys, want 100", n)
		}
		before := len(rig.log.submittedTurns(rig.keyLoop))
		p = rig.dial()
		p.sendAcquire(2, 0, 30, rig.freeKey)
		turn := rig.log.awaitTurns(rig.keyLoop, before+1)
		if got, want := rig.log.submittedTurns(rig.keyLoop)[before], fmt.Sprintf("g %s 1001;", rig.freeKey); got != want || turn.Epoch != 2 {
			t.Fatalf("epoch %d: records %q, want %q", turn.Epoch, got, want)
		}
		p.wantNoReplyYet(rig.srv)
		rig.log.confirmLoop(rig.keyLoop)
		if g := p.wantReply(codec.OpGranted); g.Token != 1001 {
			t.Fatalf("token %d", g.Token)
		}
	})
}

// A new leader takes no request before each of its loops has its keys: a loop without them gives no answer.
func TestLeadWaitsForEveryLoop(t *testing.T) {
	srv, _ := startFollower(t, 2, nil)
	here, there := srv.loops[0], srv.loops[1]
	resume := stallLoop(t, there)
	led := make(chan error, 1)
	go func() { led <- srv.Lead(1, replica.State{Keys: func(func(replica.Held) bool) {}}) }()
	awaitTrue(t, "the first loop has its keys", func() bool { return runOnLoop(here, here.member.decides) })
	if runOnLoop(here, here.member.leads) {
		t.Error("it takes requests, and the other loop cannot answer them")
	}
	resume()
	if err := <-led; err != nil {
		t.Fatal(err)
	}
}

// All nodes of a cluster have the same limit of keys.
func TestClusterMaxKeys(t *testing.T) {
	cfg := Defaults()
	cfg.MaxKeys, cfg.Replica = ClusterMaxKeys, &fakeRaftLog{}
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

// The verdict on a job relies on it: another leader may have recorded runs between two epochs.
func TestLeaderSinceIsThatOfTheLastEpoch(t *testing.T) {
	srv, log := startLeader(t, 1, nil)
	first := srv.LeaderSince()
	srv.Depose(1, log.withPendingDropped(""))
	advanceClock(srv, time.Minute)
	mustLead(t, srv, 2, 1)
	if got := srv.LeaderSince().Sub(first); got < time.Minute {
		t.Errorf("the second epoch has begun %v after the first, want at least a minute", got)
	}
}
