package loop

import (
	"testing"
	"time"

	"ticketing.example/codec"
)

// A client that sends a request while no leader is known gets M if the leader becomes known
// within movedTimeout, as in a leadership transfer. After that time it gets E no_leader.
func TestAskedWithoutLeader(t *testing.T) {
	eachSize(t, func(t *testing.T, loops int) {
		srv, _ := startMember(t, loops, nil)
		acquire := codec.AppendAcquire(nil, 1, 10, 30, "k")

		p := dial(t, srv)
		start := time.Now()
		p.send(acquire)
		p.wantError("no_leader")
		if d := time.Since(start); d < movedTimeout {
			t.Fatalf("told after %v", d)
		}

		lengthenLeaderTimeouts(srv)
		p = dial(t, srv)
		p.send(acquire)
		eventually(t, "it has asked", func() bool {
			for _, l := range srv.loops {
				if queryLoop(l, func() bool {
					for i := range l.slots {
						if s := l.slots[i].session; s != nil && s.state == ending && s.endReason == EndMoved {
							return true
						}
					}
					return false
				}) {
					return true
				}
			}
			return false
		})
		srv.Follow(elsewhere)
		p.wantNotice(codec.OpMoved, elsewhere)
	})
}

// A waiter at a leader that transfers leadership gets M, although the new leader becomes
// known a moment later.
func TestWaiterHearsOfTheNextLeader(t *testing.T) {
	e := newDeposing(t, 1)
	lengthenLeaderTimeouts(e.srv)
	p := e.client()
	p.acquire(1, 10, 30, e.held)
	e.turn()
	e.srv.Depose(1, e.log.proposed(""))
	quiesce(e.srv)
	e.srv.Follow(elsewhere)
	p.wantNotice(codec.OpMoved, elsewhere)
	e.finish()
}

// lengthenLeaderTimeouts makes every loop wait for the leader's address for as long as a
// test may take.
func lengthenLeaderTimeouts(srv *Server) {
	for _, l := range srv.loops {
		queryLoop(l, func() bool { l.member.timeouts = leaderTimeouts{closingTimeout, closingTimeout}; return true })
	}
}
