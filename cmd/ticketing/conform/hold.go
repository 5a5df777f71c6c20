package conform

import (
	"fmt"
	"time"

	"ticketing.example/client/scripted"
	"ticketing.example/codec"
)

// holdCases test hold, which waits through failures and then renews the lease while work runs.
var holdCases = []Case{
	{
		Name: "hold fails before it acquires if the server has no MAX_HOLD",
		Rule: "client-rules.md §8.2",
		Why:  "The job would lose its lock after one lease.",
		run: func(r *run) {
			s := r.serveLevel2()
			s.MaxHold(0)
			c := r.hold(request{}, 30, 30)
			c.want(notExecuted)
			c.wantMessage("MAX_HOLD")
			if r.acquires("k") > 0 {
				r.fail("an acquire has arrived")
			}
		},
	},
	{
		Name: "hold keeps waiting after a lost connection and a busy server",
		Rule: "client-rules.md §8.4",
		Why:  "Otherwise every failover fails every waiting job.",
		run: func(r *run) {
			s := r.serveLevel2()
			s.Otherwise(inSequence(codec.OpAcquire, scripted.CutAfter(), scripted.Busy()))
			c := r.hold(request{}, 1200, 30)
			c.want(granted)
			if sent := s.framesForK(codec.OpAcquire); sent[0].ID == sent[1].ID {
				r.fail("the second attempt has the owner of the first")
			}
			r.release(c).want(released)
		},
	},
	{
		Name: "hold fails if the server is too busy for its first attempt",
		Rule: "client-rules.md §8.4",
		Why:  "A full queue or quota must reach the caller. Retries would add to the load.",
		run: func(r *run) {
			r.serveLevel2().Otherwise(once(codec.OpAcquire, scripted.Busy()))
			r.hold(request{}, 30, 30).wantNotGranted("busy")
		},
	},
	{
		Name: "a long wait cancels a lost grant, and tries again",
		Rule: "client-rules.md §8.4",
		Why:  "It would wait behind its own grant for a whole lease.",
		run: func(r *run) {
			r.serveLevel2().Otherwise(once(codec.OpAcquire, scripted.CutReply(0, scripted.Honest())))
			r.acquireWith(request{LongWait: 1200}).want(granted)
		},
	},
	{
		Name: "a repeated wait times out plainly only if its cancel was confirmed",
		Rule: "client-rules.md §8.4",
		Why:  "A timeout means that another client does the work. Without a cancel, the holder may be the lost attempt.",
		run: func(r *run) {
			s := r.serveLevel2()
			s.Hold("k", time.Minute)
			s.Otherwise(once(codec.OpAcquire, scripted.CutAfter()))
			r.holdTracked(1).want(notGranted)

			s = r.serveLevel2()
			s.Hold("k", time.Minute)
			cut := once(codec.OpAcquire, scripted.CutAfter())
			s.Otherwise(scripted.Choose(func(f scripted.Frame) scripted.Order {
				if f.Op == codec.OpCancel {
					return scripted.Silent()
				}
				return cut
			}))
			r.holdTracked(1).want(indeterminate)
		},
	},
	{
		Name: "hold asks for a short first lease, and extends it at once",
		Rule: "client-rules.md §8.5",
		Why:  "A waiter whose host has lost power would block the key for the whole lease.",
		run: func(r *run) {
			s := r.serveLevel2()
			c := r.hold(request{}, 30, 250)
			c.want(granted)
			first, next := r.awaitFirst(s, codec.OpAcquire, "k"), r.awaitFirst(s, codec.OpExtend, "k")
			if first.Lease > 30 || next.Seconds != 250 {
				r.fail("the leases are %d s and %d s, want at most 30 s and then 250 s", first.Lease, next.Seconds)
			} else if took := next.At.Sub(first.At); took > 5*time.Second {
				r.failSlow("the extension came after %v", took)
			}
			r.release(c).want(released)
		},
	},
	{
		Name: "hold waits again if its short first lease is lost",
		Rule: "client-rules.md §8.5",
		Why:  "Work that stalls its process relies on the whole lease, so it must not begin before the extension is confirmed.",
		run: func(r *run) {
			s := r.serveLevel2()
			s.Otherwise(once(codec.OpExtend, scripted.NotHeld()))
			c := r.hold(request{}, 30, 250)
			c.want(granted)
			if r.acquires("k") < 2 {
				r.fail("the work has begun under the lost lease")
			}
			r.release(c).want(released)
		},
	},
	{
		Name: "many jobs of a new client share its connections",
		Rule: "client-rules.md §5.1",
		Why:  "The answer to the hello has MAX_HOLD. A connection for each question would fill the server.",
		run: func(r *run) {
			s := r.serveLevel2()
			var jobs []*call
			for i := range 100 {
				jobs = append(jobs, r.hold(request{Keys: []string{fmt.Sprint(i)}}, 30, 30))
			}
			for _, c := range jobs {
				c.want(granted)
			}
			if n := len(s.Conns()); n > 8 {
				r.fail("%d connections were opened", n)
			}
		},
	},
	{
		Name: "a waiter leaves a silent leader as soon as another server leads",
		Rule: "client-rules.md §2.13",
		Why:  "A host that has vanished closes no connection, and the cluster has a new leader within seconds.",
		run: func(r *run) {
			old, next := r.server(), r.server()
			old.Otherwise(on(codec.OpAcquire, scripted.Hang()))
			r.openLevel2("", old.addr, next.addr)
			r.hold(request{}, 1200, 30).wantWithin(9*time.Second, granted)
		},
	},
	{
		Name: "hold replaces a hung connection to its only server",
		Rule: "client-rules.md §2.12",
		Why:  "A firewall may drop one connection silently, and there is no other server to ask.",
		run: func(r *run) {
			r.serveLevel2().Otherwise(once(codec.OpAcquire, scripted.Hang()))
			r.hold(request{}, 1200, 30).wantWithin(2*defaultTimeout, granted)
		},
	},
	{
		Name: "the cancel of a waiting job outlasts a long outage",
		Rule: "client-rules.md §7.3",
		Why:  "Without its confirmation, a timeout long after the outage would be indeterminate.",
		run: func(r *run) {
			s := r.serveLevel2()
			s.Hold("k", time.Hour)
			outageEnd := time.Now().Add(6 * time.Second) // the cancel of a plain acquire has 5 s
			s.Otherwise(scripted.Choose(func(scripted.Frame) scripted.Order {
				if time.Now().Before(outageEnd) {
					return scripted.CutAfter()
				}
				return scripted.Honest()
			}))
			r.hold(request{}, 9, 1).wantWithin(2*defaultTimeout, notGranted)
		},
	},
	{
		Name: "hold keeps waiting after bad_request",
		Rule: "client-rules.md §8.4",
		Why:  "The server also says that to a sound client, if an outage of 5 s has cut a frame in two.",
		run: func(r *run) {
			r.serveLevel2().Otherwise(once(codec.OpAcquire, scripted.Error("bad_request")))
			c := r.hold(request{}, 1200, 30)
			c.want(granted)
			r.release(c).want(released)
		},
	},
}
