package conform

import (
	"fmt"
	"net"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"ticketing.example/client/scripted"
	"ticketing.example/codec"
)

// serverAt starts a server that allows lease extensions. level is that of its protocol extensions; 0 means none.
func (r *run) serverAt(level int, wraps ...func(net.Conn) net.Conn) *server {
	s := r.server(wraps...)
	s.MaxHold(time.Hour)
	switch level {
	case 1:
		s.Extensions()
	case 2:
		s.Level2()
	}
	return s
}

// minLevel returns the lowest server level at which the client extends leases. It replaces the open client.
func (r *run) minLevel() int {
	return min(1, r.dispatch(request{Do: "open", Addresses: []string{unreachable}}, "open").wantWithin(6*defaultTimeout, done).MinLevel)
}

// openLevel2 opens a client, and skips the case unless it has level 2, hold and inspect.
func (r *run) openLevel2(name string, addresses ...string) {
	r.openLevel2With(request{Addresses: addresses, Name: name})
}

func (r *run) openLevel2With(q request) {
	q.Do = "open"
	if r.dispatch(q, "open").wantWithin(6*defaultTimeout, done).Level < 2 {
		panic(failure{unsupportedError("level 2")})
	}
}

func (r *run) serveAt(level int) *server {
	s := r.serverAt(level)
	r.openLevel2("", s.addr)
	return s
}

// hold starts a job: the client's hold runs work under the key k, or q.Keys. The call is granted when the work
// starts, and r.release lets the work return.
func (r *run) hold(q request, wait, lease seconds) *call {
	q.Do, q.Wait, q.Lease = "hold", &wait, &lease
	if q.Keys == nil {
		q.Keys = []string{"k"}
	}
	return r.dispatch(q, "hold")
}

// framesForK returns the requests with this op for the key k.
func (s *server) framesForK(op codec.Op) []scripted.Frame {
	return slices.DeleteFunc(s.Frames(), func(f scripted.Frame) bool { return f.Op != op || f.Key != "k" })
}

// inSequence answers the first requests with op as orders prescribe, and all others like a real server.
func inSequence(op codec.Op, orders ...scripted.Order) scripted.Order {
	var asked atomic.Int64
	return on(op, scripted.Choose(func(scripted.Frame) scripted.Order {
		if n := int(asked.Add(1)); n <= len(orders) {
			return orders[n-1]
		}
		return scripted.Honest()
	}))
}

func (c *call) wantMessage(text string) {
	if !strings.Contains(c.rep.Message, text) {
		c.r.fail("%s: the message %q does not name %q", c.what, c.rep.Message, text)
	}
}

// holdCases test hold, which waits through failures and then renews the lease while work runs.
var holdCases = []Case{
	{
		Name: "hold fails before it acquires if the server has no MAX_HOLD",
		Rule: "client-rules.md §8.2",
		Why:  "The job would lose its lock after one lease.",
		run: func(r *run) {
			for level := range 3 {
				s := r.serveAt(level)
				s.MaxHold(0)
				c := r.hold(request{}, 30, 30)
				c.want(notExecuted)
				c.wantMessage("MAX_HOLD")
			}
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
			for level := r.minLevel(); level <= 2; level++ {
				s := r.serveAt(level)
				s.Otherwise(inSequence(codec.OpAcquire, scripted.CutAfter(), scripted.Busy()))
				c := r.hold(request{}, 1200, 30)
				c.want(granted)
				if sent := s.framesForK(codec.OpAcquire); sent[0].ID == sent[1].ID {
					r.fail("the second attempt has the owner of the first")
				}
				r.release(c).want(released)
			}
		},
	},
	{
		Name: "hold fails if the server is too busy for its first attempt",
		Rule: "client-rules.md §8.4",
		Why:  "A full queue or quota must reach the caller. Retries would add to the load.",
		run: func(r *run) {
			r.serveAt(2).Otherwise(once(codec.OpAcquire, scripted.Busy()))
			r.hold(request{}, 30, 30).wantNotGranted("busy")
		},
	},
	{
		Name: "a long wait cancels a lost grant, and tries again",
		Rule: "client-rules.md §8.4",
		Why:  "It would wait behind its own grant for a whole lease.",
		run: func(r *run) {
			for _, level := range []int{1, 2} {
				r.serveAt(level).Otherwise(once(codec.OpAcquire, scripted.CutReply(0, scripted.Honest())))
				r.acquireWith(request{LongWait: 1200}).want(granted)
			}
		},
	},
	{
		Name: "a repeated wait times out plainly only if its cancel was confirmed",
		Rule: "client-rules.md §8.4",
		Why:  "A timeout means that another client does the work. Without a cancel, the holder may be the lost attempt.",
		run: func(r *run) {
			results := []string{indeterminate, notGranted, notGranted} // the index is the level; level 0 has no cancel
			for level := r.minLevel(); level <= 2; level++ {
				s := r.serveAt(level)
				s.Hold("k", time.Minute)
				s.Otherwise(once(codec.OpAcquire, scripted.CutAfter()))
				before := r.acquires("k")
				c := r.hold(request{}, 1, 30)
				c.key, c.acquiresBefore = new("k"), before // a slow machine may never send the attempt; see timedOut
				c.want(results[level])
			}
		},
	},
	{
		Name: "hold waits beyond 255 s on a server without extensions",
		Rule: "client-rules.md §8.7",
		Why:  "The timeout of one attempt is not that of the wait.",
		run: func(r *run) {
			if r.minLevel() > 0 {
				panic(failure{unsupportedError("hold without the protocol extensions")})
			}
			r.serveAt(0).Otherwise(once(codec.OpAcquire, scripted.Timeout()))
			r.hold(request{}, 1200, 30).want(granted)
		},
	},
	{
		Name: "hold asks for a short first lease, and extends it at once",
		Rule: "client-rules.md §8.5",
		Why:  "A waiter whose host has lost power would block the key for the whole lease.",
		run: func(r *run) {
			s := r.serveAt(2)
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
			s := r.serveAt(2)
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
			s := r.serveAt(2)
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
			old, next := r.serverAt(2), r.serverAt(2)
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
			r.serveAt(2).Otherwise(once(codec.OpAcquire, scripted.Hang()))
			r.hold(request{}, 1200, 30).wantWithin(2*defaultTimeout, granted)
		},
	},
	{
		Name: "a late copy of an extension does not undo keep",
		Rule: "client-rules.md §5.5",
		Why:  "On an older server it shortens the lease, and the job runs again.",
		run: func(r *run) {
			for level := r.minLevel(); level < 2; level++ {
				s := r.serveAt(level)
				var executed atomic.Bool // the first extension has been executed
				var last atomic.Uint32   // the seconds of the extension executed last
				var asked atomic.Int64
				s.Otherwise(on(codec.OpExtend, scripted.Choose(func(f scripted.Frame) scripted.Order {
					if asked.Add(1) == 1 {
						time.Sleep(2 * time.Second)
						defer executed.Store(true)
					}
					last.Store(f.Seconds)
					return scripted.Honest()
				})))
				c := r.hold(request{Keep: 3000}, 30, 15) // keep: the key stays locked for 3000 s after the work
				c.want(granted)
				r.until("the extension is repeated or answered", func() bool { return asked.Load() > 1 || executed.Load() })
				r.release(c).want(released)
				r.until("the first copy is executed", executed.Load)
				if last.Load() < 2900 {
					r.fail("keep has succeeded, but the last extension was for %d s", last.Load())
				}
			}
		},
	},
	{
		Name: "the cancel of a waiting job outlasts a long outage",
		Rule: "client-rules.md §7.3",
		Why:  "Without its confirmation, a timeout long after the outage would be indeterminate.",
		run: func(r *run) {
			s := r.serveAt(2)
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
}
