package conform

import (
	"sync/atomic"
	"time"

	"ticketing.example/client/scripted"
	"ticketing.example/codec"
)

// lateReplyCases do for renewals and keeps what leaseCases do for a grant: they test from when the time counts.
var lateReplyCases = []Case{
	{
		Name: "a renewed lease counts from before its request, however late the answer arrives",
		Rule: "client-rules.md §5.3",
		Why:  "A client that counts from the arrival believes in a lock that another program has.",
		run:  lateRenewal{lease: 3, delay: 700 * time.Millisecond}.run,
	},
	{
		Name: "a renewed lease counts from before its request, also if that was resent",
		Rule: "client-rules.md §5.3",
		Why:  "Answers are slowest after a failover, when all clients resend at once.",
		run:  lateRenewal{lease: 3, lostCopies: 1, delay: 700 * time.Millisecond}.run,
	},
	{
		Name: "a late answer to a renewal says nothing about the copy that was sent since",
		Rule: "client-rules.md §5.3, §5.5",
		Why:  "The server may never execute that copy.",
		run:  lateRenewal{lease: 4, delay: 1700 * time.Millisecond}.run,
	},
	{
		Name: "the keep time counts from the arrival of the grant",
		Rule: "client-rules.md §5.4",
		Why:  "Counted from the request, it would be over too early, and a late host would run the job again.",
		run: func(r *run) {
			const keep = 100
			s := r.server()
			var grantedAt atomic.Pointer[time.Time]
			s.Otherwise(on(codec.OpAcquire, scripted.After(2*time.Second, scripted.Choose(func(scripted.Frame) scripted.Order {
				grantedAt.Store(new(time.Now()))
				return scripted.Honest()
			}))))
			r.openLevel2("", s.addr)
			job := r.hold(request{Keep: keep}, 30, 30)
			job.want(granted)
			r.release(job).want(released)
			asked := time.Duration(r.awaitFirst(s, codec.OpExtend, "k").Seconds) * time.Second
			if left := keep*time.Second - time.Since(*grantedAt.Load()); asked < left {
				r.fail("the keep asks for %v, although %v are left of its time", asked, left)
			}
		},
	},
	{
		Name: "after a keep without an answer, the work is told when the keep time is over",
		Rule: "client-rules.md §5.4, §9.1",
		Why:  "The server may have shortened the lease to that time.",
		run: func(r *run) {
			j := r.startJob(formHold, 30)
			j.setAnswers(stepKeep, unanswered...)
			r.tolerateStall(func() { j.wantStep(request{Step: stepKeep, Keep: shortLease}, indeterminate) })
			time.Sleep(shortLease.duration())
			r.until("the work is told to stop", func() bool { return j.step(request{Step: stepLook}).Told > 0 })
			j.queue(request{Step: stepReturn})
			j.report(defaultTimeout)
		},
	},
}

// lateRenewal is a case whose server executes only one renewal. The ticket must not outlast the server's lease.
type lateRenewal struct {
	lease      seconds
	lostCopies int64         // so many copies are lost with their connections before it
	delay      time.Duration // its reply is this late; after 1 s, a client sends another copy (§3.4)
}

func (l lateRenewal) run(r *run) {
	network := &relay{}
	r.closers = append(r.closers, network.shutDown)
	s := r.server(network.wrap)
	var copies atomic.Int64
	s.Otherwise(on(codec.OpExtend, scripted.Choose(func(scripted.Frame) scripted.Order {
		n := copies.Add(1)
		switch {
		case n <= l.lostCopies:
			return scripted.CutAfter()
		case n == l.lostCopies+1:
			network.stall(l.delay)
			return scripted.Honest()
		}
		return scripted.Silent()
	})))
	r.open(s.addr)
	c := r.acquireExtended("k", l.lease)
	c.want(granted)
	r.wantNotHeldPastExpiry(s, "k", c)
}
