package conform

import (
	"sync/atomic"
	"time"

	"ticketing.example/client/scripted"
	"ticketing.example/codec"
)

// acquireExtended has the driver acquire key with automatic lease extension.
func (r *run) acquireExtended(key string, lease seconds) *call {
	wait, budget := seconds(5), seconds(0)
	return r.dispatch(request{Do: "acquire", Key: &key, Wait: &wait, Lease: &lease, Budget: &budget, Extend: true}, "acquire with extend")
}

// extendingServer starts a server that answers the first lease extensions as orders prescribes.
func (r *run) extendingServer(orders ...scripted.Order) *server {
	s := r.server()
	s.Otherwise(inSequence(codec.OpExtend, orders...))
	return s
}

// wantHeldFor requires that driver and server consider the key held throughout d. ticket is the granted acquire.
func (r *run) wantHeldFor(s *server, key string, ticket *call, d time.Duration) {
	for end := time.Now().Add(d); time.Now().Before(end); time.Sleep(20 * time.Millisecond) {
		if expired, reportedHeld := s.Held(key) == 0, r.held(ticket); expired && reportedHeld {
			r.fail("the driver reports the key as held after its lease expired on the server")
		} else if !reportedHeld {
			r.failSlow("the lease has expired, and the client was to extend it")
		}
	}
}

// extensionCases test automatic lease extension. MAX_HOLD is the server's limit on a lock's total duration.
var extensionCases = []Case{
	{
		Name: "a lease is extended until the release, also when an answer is lost",
		Rule: "client-rules.md §5.2",
		Why:  "Work that takes ten minutes is otherwise alone for the first 250 s only.",
		run: func(r *run) {
			s := r.extendingServer(scripted.Hang(), scripted.CutAfter(), scripted.Error("not_active"))
			r.open(s.addr)
			c := r.acquireExtended("k", 5)
			c.want(granted)
			r.wantHeldFor(s, "k", c, 9*time.Second)
			r.release(c).want(released)
		},
	},
	{
		Name: "a lease is extended up to MAX_HOLD, also when an answer is lost",
		Rule: "client-rules.md §5.3",
		Why:  "The server refuses what is beyond MAX_HOLD. A client that takes this for a lost lock stops in the middle of the work.",
		run: func(r *run) {
			s := r.extendingServer(scripted.Honest(), scripted.Hold(scripted.Honest()))
			s.MaxHold(8 * time.Second)
			r.open(s.addr)
			c := r.acquireExtended("k", 5)
			c.want(granted)
			r.wantHeldFor(s, "k", c, 6*time.Second-time.Since(c.startedAt))
		},
	},
	{
		Name: "a lease that the server does not extend is lost at once",
		Rule: "client-rules.md §5.3",
		Why:  "Another program may have the key.",
		run: func(r *run) {
			s := r.extendingServer(scripted.NotHeld())
			r.open(s.addr)
			c := r.acquireExtended("k", 3)
			c.want(granted)
			r.awaitFirst(s, codec.OpExtend, "k")
			r.until("the ticket ends", func() bool { return !r.held(c) })
			if s.Held("k") == 0 {
				r.failSlow("the ticket ended with its lease, and not with the answer")
			}
		},
	},
	{
		Name: "missing extension support is detected before the work, on another connection",
		Rule: "protocol.md §4.6",
		Why:  "It closes the connection on which it is asked to extend a lease. All other calls on it would be lost.",
		run: func(r *run) {
			s := r.server()
			s.MaxHold(0)
			r.open(s.addr)
			s.holdFirst("waiting", time.Second)
			waiting := r.acquire("waiting")
			r.awaitFirst(s, codec.OpAcquire, "waiting")
			r.acquireExtended("k", 3).want(notExecuted, indeterminate)
			waiting.want(granted)
			r.until("the key is free", func() bool { return s.Held("k") == 0 })
		},
	},
	{
		Name: "an extension refused near MAX_HOLD is retried with a shorter lease",
		Rule: "client-rules.md §5.3",
		Why:  "The key is still held. A client that takes this for a lost lock stops in the middle of the work.",
		run: func(r *run) {
			s := r.extendingServer(scripted.Honest(), scripted.After(750*time.Millisecond, scripted.Honest()))
			s.MaxHold(8 * time.Second)
			r.open(s.addr)
			c := r.acquireExtended("k", 5)
			c.want(granted)
			r.wantHeldFor(s, "k", c, 7*time.Second-time.Since(c.startedAt))
		},
	},
	{
		Name: "a lease is extended, although its grant arrived together with the answer to another call",
		Rule: "client-rules.md §5.2",
		Why:  "Threads that share a connection read in turns. If each leaves it to the other, the lease expires during the work.",
		run: func(r *run) {
			s := r.server()
			var waiting atomic.Uint64 // the owner ID of the second acquire
			s.Otherwise(scripted.Choose(func(f scripted.Frame) scripted.Order {
				switch {
				case f.Key != "k" || f.ID == 0: // the MAX_HOLD query, and the dummy releases that a waiting client sends
					return scripted.Honest()
				case f.Op == codec.OpAcquire && f.Lease == 30: // the first acquire; 7 is its token
					return scripted.Grant(7)
				case f.Op == codec.OpAcquire:
					waiting.Store(f.ID)
					return scripted.Silent()
				case f.Op == codec.OpExtend:
					return scripted.Raw(codec.AppendExtended(nil, f.ID, f.Key))
				}
				// Answer the release and grant the second acquire in one write.
				return scripted.Raw(codec.AppendGranted(codec.AppendReleased(nil, f.ID, f.Key), 8, waiting.Load(), f.Key))
			}))
			r.open(s.addr)
			first := r.lock("k", defaultParams)
			second := r.acquireExtended("k", 3)
			r.until("the second acquire waits", func() bool { return waiting.Load() != 0 })
			r.release(first).want(released)
			second.want(granted)
			r.awaitFirst(s, codec.OpExtend, "k")
		},
	},
}
