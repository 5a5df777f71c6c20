package conform

import (
	"slices"
	"time"

	"ticketing.example/client/scripted"
	"ticketing.example/codec"
)

// level2Cases test level 2 of the protocol extensions: repeated attempts, ordered cancels, refusals and inspect.
// r.hold runs work under the key k, given a wait and a lease.
var level2Cases = []Case{
	{
		Name: "a repeated attempt says how long it has waited, and its cancel uses the lost channel",
		Rule: "client-rules.md §7.7",
		Why:  "The waiter would lose its place. On another channel, the cancel could overtake its acquire.",
		run: func(r *run) {
			const waited = 300 * time.Millisecond
			s := r.serveLevel2()
			s.Otherwise(once(codec.OpAcquire, scripted.After(waited, scripted.CutAfter())))
			c := r.hold(request{}, 30, 30)
			c.want(granted)
			sent := s.framesForK(codec.OpAcquire)
			if sent[1].Waited < waited-10*time.Millisecond || sent[1].Waited > time.Since(c.startedAt)+10*time.Millisecond {
				r.fail("the attempt says that it has waited %v, after %v", sent[1].Waited, time.Since(c.startedAt))
			}
			if cancel := r.awaitFirst(s, codec.OpCancel, "k"); cancel.Channel != sent[0].Channel {
				r.fail("the acquire came on channel %d, and its cancel on %d", sent[0].Channel, cancel.Channel)
			}
		},
	},
	{
		Name: "a cancel follows its acquire on a connection that is delayed",
		Rule: "client-rules.md §7.3",
		Why:  "A cancel that arrives first does nothing, and the attempt then waits for a caller that has gone.",
		run: func(r *run) {
			s := r.serveLevel2()
			s.Hold("k", time.Minute)
			delayOver := make(chan struct{})
			s.Otherwise(once(codec.OpRelease, scripted.Choose(func(scripted.Frame) scripted.Order {
				defer close(delayOver)
				time.Sleep(2 * time.Second)
				return scripted.Honest()
			})))
			r.acquire("k") // keeps the connection open
			r.until("one caller waits", func() bool { return s.Waiting("k") == 1 })
			delayed := r.release(r.lock("other", defaultParams))
			r.awaitFirst(s, codec.OpRelease, "other")
			leaves := r.acquire("k")
			delayed.want(released)
			r.cancel(leaves)
			<-delayOver
			delayedConn := s.Conns()[r.awaitFirst(s, codec.OpRelease, "other").Conn-1]
			// A takeover of the channel closes the delayed connection, and ends all its attempts (§7.7).
			r.until("the second acquire arrives, or its channel is taken over", func() bool {
				return len(s.framesForK(codec.OpAcquire)) == 2 || delayedConn.Ended()
			})
			time.Sleep(50 * time.Millisecond) // a request is recorded before it is executed
			r.until("the second caller does not wait", func() bool {
				if delayedConn.Ended() {
					return s.Waiting("k") == 0
				}
				return s.Waiting("k") == 1
			})
		},
	},
	{
		Name: "hold mixes limits, and acquire does not",
		Rule: "client-rules.md §8.7",
		Why:  "During a deployment that changes a limit, old and new callers would exclude each other.",
		run: func(r *run) {
			s := r.serveLevel2()
			r.hold(request{Limit: new(2)}, 30, 30).want(granted)
			r.acquireWith(request{Limit: new(2), LongWait: 1200}).want(granted)
			if sent := s.framesForK(codec.OpAcquire); !sent[0].MixLimits || sent[1].MixLimits {
				r.fail("mix is %v for hold and %v for acquire", sent[0].MixLimits, sent[1].MixLimits)
			}
		},
	},
	{
		Name: "a lease is renewed, and a full disk does not lose the lock",
		Rule: "client-rules.md §7.9",
		Why:  "The key is still held, and the next try may succeed.",
		run: func(r *run) {
			s := r.serveLevel2()
			full := scripted.Refuse(codec.RefusalUnavailable)
			s.Otherwise(inSequence(codec.OpExtend, full, scripted.Honest(), full))
			c := r.hold(request{Keep: 600}, 30, 60) // k stays locked after the work
			c.want(granted)
			r.until("the extension is tried again", func() bool { return len(s.framesForK(codec.OpExtend)) > 1 })
			r.wantHeldFor(s, "k", c, 100*time.Millisecond)
			r.release(c).want(released)
			if sent := s.framesForK(codec.OpExtend); !sent[0].Renew || len(sent) < 4 || !sent[len(sent)-1].Keep {
				r.fail("want a renewal and a keep, each tried twice")
			}
			if r.acquires("k") > 1 {
				r.fail("the grant was given up")
			}
		},
	},
	{
		Name: "an extension waits for a slow disk on its connection",
		Rule: "client-rules.md §7.8",
		Why:  "A copy on another connection would only wait anew.",
		run: func(r *run) {
			s := r.serveLevel2()
			s.Otherwise(on(codec.OpExtend, scripted.After(3*time.Second, scripted.Honest())))
			c := r.hold(request{Keep: 200}, 30, 30)
			c.want(granted)
			r.release(c).want(released)
			if n := len(s.framesForK(codec.OpExtend)); n > 1 {
				r.failSlow("the extension was sent %d times", n)
			}
		},
	},
	{
		Name: "a refusal for an unknown reason fails one call",
		Rule: "client-rules.md §7.9",
		Why:  "Later servers have more reasons, and other callers share the connection.",
		run: func(r *run) {
			s := r.serveLevel2()
			s.Otherwise(once(codec.OpAcquire, scripted.Refuse(200)))
			r.hold(request{}, 30, 30).want(notExecuted)
			r.hold(request{}, 30, 30).want(granted)
		},
	},
	{
		Name: "a denial is final, and names user and key",
		Rule: "client-rules.md §7.9",
		Why:  "Only an operator can change it, and needs to know which rule is missing.",
		run: func(r *run) {
			s, key := r.serveLevel2(), "payroll/7"
			s.User("reports")
			s.Otherwise(scripted.Choose(func(f scripted.Frame) scripted.Order {
				if f.Key == key {
					return scripted.Refuse(codec.RefusalDenied)
				}
				return scripted.Honest()
			}))
			for _, c := range []*call{
				r.acquire(key), r.hold(request{Keys: []string{key}}, 1200, 30),
				r.dispatch(request{Do: "release", Key: &key, Token: "7"}, "release"), r.dispatch(request{Do: "inspect", Key: &key}, "inspect"),
			} {
				c.want(notExecuted)
				c.wantMessage("reports")
				c.wantMessage(key)
			}
			r.lock("k", defaultParams)
		},
	},
	{
		Name: "inspect and a timeout name the holder",
		Rule: "client-rules.md §7.10",
		Why:  "Whoever waits in vain wants to know for whom.",
		run: func(r *run) {
			const name = "Zoë at work"
			inspect := request{Do: "inspect", Key: new("k")}
			s := r.server()
			r.openLevel2(name, s.addr)
			r.lock("k", defaultParams)
			r.openLevel2("", s.addr)
			r.acquire("k")
			r.until("one caller waits", func() bool { return s.Waiting("k") == 1 })
			if got := r.dispatch(inspect, "inspect").want(done); got.Holders != 1 || got.Waiters != 1 || !slices.Equal(got.Names, []string{name}) {
				r.fail("%d holders named %q and %d waiters, want one of each and %q", got.Holders, got.Names, got.Waiters, name)
			}
			c := r.hold(request{}, 0, 30)
			c.wantNotGranted("timeout")
			if time.Since(c.startedAt) < shortestDeadline { // a client does not wait long for the name
				c.wantMessage(name)
			}
		},
	},
}
