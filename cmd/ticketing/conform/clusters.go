package conform

import (
	"fmt"
	"time"

	"ticketing.example/client/scripted"
	"ticketing.example/codec"
)

// clusterCases test leader changes. The reply M (moved) redirects, and says that no unanswered request was
// executed. The reply L only names the leader. An indeterminate request may or may not have been executed.
var clusterCases = []Case{
	{
		Name: "a request that was not executed goes to the leader that M names",
		Rule: "protocol.md §9.2",
		Why:  "The server has not executed it and never will. The call goes on, under the same owner.",
		Core: true,
		run: func(r *run) {
			follower, leader := r.server(), r.server()
			follower.Otherwise(scripted.Moved(leader.addr))
			r.open(follower.addr)
			r.acquire("k").want(granted)
			sent, again := r.awaitFirst(follower, codec.OpAcquire, "k"), r.awaitFirst(leader, codec.OpAcquire, "k")
			if sent.ID != again.ID || again.Wait > sent.Wait {
				r.fail("the request had owner %d and wait %d, and at the leader %d and %d", sent.ID, sent.Wait, again.ID, again.Wait)
			}
		},
	},
	{
		Name: "a request goes to the next server after no_leader and not_active",
		Rule: "protocol.md §6.3",
		Why:  "The server says that no unanswered request was executed. A restart must not fail calls.",
		Core: true,
		run: func(r *run) {
			for _, reason := range []string{"no_leader", "not_active"} {
				first, next := r.server(), r.server()
				first.Otherwise(scripted.Error(reason))
				r.open(first.addr, next.addr)
				r.acquire("k").want(granted)
			}
		},
	},
	{
		Name: "after any other error, a request is indeterminate",
		Rule: "protocol.md §6",
		Why:  "Only no_leader, not_active and auth_failed say that nothing was executed.",
		Core: true,
		run: func(r *run) {
			for _, reason := range []string{"bad_request", "line_too_long", "a_reason_of_tomorrow"} {
				s := r.serve()
				s.Otherwise(once(codec.OpAcquire, scripted.Error(reason)))
				r.acquire("k").want(indeterminate)
				r.wantSentOnce("k", s)
			}
		},
	},
	{
		Name: "L says nothing about requests: after it, a closed connection leaves them indeterminate",
		Rule: "protocol.md §9.3",
		Why:  "The old leader may have executed them. A client that takes L for M locks twice.",
		Core: true,
		run: func(r *run) {
			old, leader := r.server(), r.server()
			old.Otherwise(scripted.Then(scripted.Leader(leader.addr), scripted.End()))
			r.open(old.addr)
			r.acquire("k").want(indeterminate)
			r.wantSentOnce("k", old, leader)
		},
	},
	{
		Name: "after L, new calls go to the leader, and old ones are still answered",
		Rule: "client-rules.md §4",
		Why:  "The leader moves without a break for calls in flight.",
		run: func(r *run) {
			old, leader := r.server(), r.server()
			old.Otherwise(scripted.Choose(func(f scripted.Frame) scripted.Order {
				if f.Key == "old" {
					return scripted.Then(scripted.Leader(leader.addr), scripted.After(time.Second, scripted.Grant(7)))
				}
				return scripted.Honest()
			}))
			r.open(old.addr)
			c := r.acquire("old")
			r.awaitFirst(old, codec.OpAcquire, "old")
			for i := 0; len(leader.Frames()) == 0; i++ {
				if i == 1000 {
					r.fail("%d calls went to the old leader after its L", i)
				}
				r.acquire(fmt.Sprintf("new-%d", i)).want(granted)
			}
			if token := c.want(granted).Token; token != "7" {
				r.fail("the old call has token %s, want 7", token)
			}
		},
	},
	{
		Name: "a client follows the L behind a greeting",
		Rule: "protocol.md §9.1",
		Why:  "Otherwise each call takes a detour through a follower.",
		run: func(r *run) {
			follower, leader := r.server(), r.server()
			follower.Greeting("none no_nonce\nL" + leader.addr + "\n")
			follower.Otherwise(scripted.Moved(leader.addr))
			r.open(follower.addr)
			for _, key := range []string{"a", "b", "c"} {
				r.acquire(key).want(granted)
			}
			if n := len(follower.Frames()); n > 1 {
				r.fail("%d of 3 requests went to the follower", n)
			}
		},
	},
	{
		Name: "a release goes to the new leader when the old one has closed",
		Rule: "client-rules.md §4",
		Why:  "The new leader knows the lock, and the token releases it there.",
		run: func(r *run) {
			old, leader := r.server(), r.server()
			old.Otherwise(on(codec.OpRelease, scripted.Then(scripted.Leader(leader.addr), scripted.End())))
			leader.Otherwise(scripted.Released())
			r.open(old.addr)
			c := r.lock("k", defaultParams)
			r.release(c).want(released)
		},
	},
	{
		Name: "an unreachable leader falls back to the configured addresses",
		Rule: "client-rules.md §4",
		Why:  "A leader that has died is still named for a while.",
		run: func(r *run) {
			s := r.serve()
			s.Otherwise(once(codec.OpAcquire, scripted.Moved(unreachable)))
			r.acquire("k").want(granted)
		},
	},
	{
		Name: "redirect loops are rate-limited",
		Rule: "client-rules.md §4",
		Why:  "It happens while a leader is elected, to all clients at once.",
		run: func(r *run) {
			one, two := r.server(), r.server()
			one.Otherwise(scripted.Moved(two.addr))
			two.Otherwise(scripted.Moved(one.addr))
			r.open(one.addr, two.addr)
			r.acquireFor("k", acquireParams{wait: 3, lease: 30}).want(notExecuted)
			if n := len(one.Conns()) + len(two.Conns()); n > 100 {
				r.fail("the client connected %d times in 3 s, want 100 at most", n)
			}
		},
	},
}
