package conform

import (
	"cmp"
	"net"
	"sync/atomic"
	"time"

	"ticketing.example/client/scripted"
	"ticketing.example/codec"
)

// shortWaitCases test waits that are no whole seconds.
var shortWaitCases = []Case{
	{
		Name: "hold, the try-lock and a long wait send their wait in milliseconds",
		Rule: "client-rules.md §8.4",
		Why:  "A request handler that can wait 200 ms would wait a second.",
		run: func(r *run) {
			for _, wait := range []seconds{0.2, 1.2} {
				for _, begin := range []func(*server) *call{
					func(*server) *call { return r.hold(request{}, wait, 30) },
					func(s *server) *call { return r.tryHold(s, wait).call },
					func(*server) *call {
						return r.dispatch(request{Do: "acquire", Key: new("k"), LongWait: wait, Lease: new(seconds(30)), Budget: new(seconds(0))}, "acquire")
					},
				} {
					s := r.serveJobs()
					r.release(r.lock("connects", defaultParams)).want(released)
					s.Hold("k", time.Hour)
					c := begin(s)
					c.want(notGranted, skipped)
					r.checkWireWait(s, c, wait.duration())
				}
			}
		},
	},
	{
		Name: "a short wait still has a second to connect, and is then a try-lock",
		Rule: "client-rules.md §8.4",
		Why:  "A first call would fail on a free key.",
		run: func(r *run) {
			s := r.server(delayGreeting(200 * time.Millisecond))
			r.openJobs(request{Addresses: []string{s.addr}})
			c := r.holdTracked(0.01)
			c.want(granted)
			if f := r.awaitFirst(s, codec.OpAcquire, "k"); f.Wait != 0 {
				r.fail("the attempt has a wait of %v, want 0", f.ExactWait)
			}
			r.release(c).want(released)
		},
	},
	{
		Name: "a short wait survives a failover, and its own lost grant does not block it",
		Rule: "client-rules.md §8.4",
		Why:  "The try-lock would skip a job that nobody runs.",
		run: func(r *run) {
			s := r.server()
			s.Otherwise(loseFirstGrant())
			r.openJobs(request{Addresses: []string{s.addr}})
			j := r.tryHold(s, 0.05)
			j.wantStep(request{Step: stepLook}, done)
			j.queue(request{Step: stepReturn})
			j.want(done)
		},
	},
	{
		Name: "a failover does not lengthen a short wait",
		Rule: "client-rules.md §8.4",
		Why:  "The repeated attempt would wait until the next whole second.",
		run: func(r *run) {
			s := r.serveJobs()
			s.Hold("k", time.Hour)
			const wait = 1200 * time.Millisecond
			c := r.hold(request{}, seconds(wait.Seconds()), 30)
			r.awaitFirst(s, codec.OpAcquire, "k")
			s.cutAll()
			c.want(notGranted)
			for _, f := range s.framesForK(codec.OpAcquire) {
				if f.ExactWait > 0 && f.Waited+f.ExactWait > wait+clockSlack {
					r.fail("an attempt waits %v after %v, want at most %v in all", f.ExactWait, f.Waited, wait)
				}
			}
		},
	},
	{
		Name: "a fractional wait must be below the keep time",
		Rule: "client-rules.md §8.2",
		Why:  "A caller that outwaits the keep runs the job again.",
		run: func(r *run) {
			r.serveJobs()
			r.hold(request{Keep: 1.5}, 1.5, 30).want(notExecuted)
			c := r.hold(request{Keep: 1.5}, 1.25, 30)
			c.want(granted)
			r.release(c).want(released)
		},
	},
}

// clockSlack allows for the rounding of two times to milliseconds, and for the moment between their readings.
const clockSlack = 50 * time.Millisecond

func (r *run) serveJobs() *server {
	s := r.server()
	r.openJobs(request{Addresses: []string{s.addr}})
	return s
}

func (r *run) tryHold(s *server, wait seconds) *job {
	j := r.jobOn(s, formTry)
	j.begin(request{Wait: &wait}, 30)
	return j
}

// checkWireWait checks that the only attempt of c has waited no longer than wait, and that c has taken no less.
func (r *run) checkWireWait(s *server, c *call, wait time.Duration) {
	took := time.Since(c.startedAt)
	f := r.awaitFirst(s, codec.OpAcquire, "k")
	if sent := cmp.Or(f.ExactWait, time.Duration(f.Wait)*time.Second); sent > wait+time.Millisecond {
		r.fail("%s: the attempt has a wait of %v, want at most %v", c.what, sent, wait)
	}
	if took < wait {
		r.fail("%s has given up after %v, want %v", c.what, took, wait)
	}
}

// delayGreeting makes the server slow to begin with each connection.
func delayGreeting(d time.Duration) func(net.Conn) net.Conn {
	return func(conn net.Conn) net.Conn {
		time.Sleep(d)
		return conn
	}
}

// loseFirstGrant executes the first acquire, but closes its connection instead of replying. It delays each cancel, so that a
// second attempt that does not wait for it finds the key held.
func loseFirstGrant() scripted.Order {
	var isLost atomic.Bool
	return scripted.Choose(func(f scripted.Frame) scripted.Order {
		switch {
		case f.Op == codec.OpAcquire && !isLost.Swap(true):
			return scripted.CutReply(0, scripted.Honest())
		case f.Op == codec.OpCancel:
			return scripted.After(200*time.Millisecond, scripted.Honest())
		}
		return scripted.Honest()
	})
}
