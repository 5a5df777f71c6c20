package loop

import (
	"encoding/binary"
	"fmt"
	"testing"

	"ticketing.example/codec"
	"ticketing.example/internal/replica"
)

// instantLog commits each turn as it is submitted.
type instantLog struct{ srv *Server }

func (r *instantLog) Submit(t replica.Turn) { r.srv.Confirm(t.Loop, t.Seq) }

// runOnLoopWithUsers calls f on the loop of a server with 100 users and quotas, or without. pairs serves 64 acquires
// and then their releases, without the system calls, and on a leader without Raft.
func runOnLoopWithUsers(t testing.TB, isLeader, withRules bool, f func(pairs func())) {
	var users []string
	var quotas string
	for i := range 100 {
		users = append(users, fmt.Sprint("team-", 100+i))
		quotas += fmt.Sprintf("[quotas.'%s/']\nholds = 500\n", users[i])
	}
	p, log := newPolicy(t, quotas, users...), &instantLog{}
	srv := startServer(t, func(c *Config) {
		if c.Loops, c.Secrets, c.Logger = 1, p.Secrets, nil; withRules {
			c.Access = p
		}
		if isLeader {
			c.Replica, c.MaxKeys = log, ClusterMaxKeys
		}
	})
	if log.srv = srv; isLeader {
		mustLead(t, srv, 1, 0)
	}
	logInLevel2(t, srv, users[42])
	const depth = 64
	var acquires, releases []byte
	for i := range depth {
		key := fmt.Sprintf("%s/%015d", users[42], i)
		acquires, releases = codec.AppendAcquire(acquires, uint64(i), 0, 30, key), codec.AppendRelease(releases, 0, key)
	}
	l, done := srv.loops[0], make(chan struct{})
	l.do(func() {
		defer close(done)
		s := l.slots[0].session
		turn := func(frames []byte) {
			if l.consumeInput(s, frames); isLeader {
				l.member.submit()
				l.member.postConfirmed()
				l.receive()
			}
			l.freeOutput(&s.out)
			l.finish()
		}
		f(func() {
			last := srv.budgets.Tokens.Last()
			for i := range depth {
				binary.BigEndian.PutUint64(releases[1+i*len(releases)/depth:], last+1+uint64(i))
			}
			turn(acquires)
			turn(releases)
		})
		if c := l.shard.Counters(); c.Released == 0 || c.Released != c.Granted || c.NotHeld > 0 {
			t.Errorf("%d keys were granted, and %d released", c.Granted, c.Released)
		}
	})
	<-done
}

func TestUserBudgetsAllocateNothing(t *testing.T) {
	runOnLoopWithUsers(t, true, true, func(pairs func()) {
		if n := testing.AllocsPerRun(200, pairs); n >= 16 { // a run has 64 pairs; other goroutines count too
			t.Errorf("%v allocations", n)
		}
	})
}

// BenchmarkTurnWithUsers is the work that ACCESS_FILE adds to 64 pairs, with nothing to dilute it. It
// does the same in each run, so its instructions can be counted on a busy machine.
func BenchmarkTurnWithUsers(b *testing.B) {
	for _, mode := range []string{"single", "leader"} {
		for _, rules := range []string{"without", "with"} {
			b.Run(mode+"/"+rules, func(b *testing.B) {
				b.ReportAllocs()
				runOnLoopWithUsers(b, mode == "leader", rules == "with", func(pairs func()) {
					for b.Loop() {
						pairs()
					}
				})
			})
		}
	}
}
