package conform

import (
	"slices"
	"strings"

	"ticketing.example/client/scripted"
	"ticketing.example/codec"
)

// The texts of an acquire of three permits, and of its grant in the pool that occupySlot has prepared.
const (
	askedThree   = "k  7"
	grantedThree = "k  b"
)

// permitCases test the calls that take several permits or slots at once.
var permitCases = []Case{
	{
		Name: "a job takes several permits, and renews, keeps and releases them with the grant's mask",
		Rule: "client-rules.md §7.13",
		Why:  "With another mask, some permits would expire under running work, or stay locked after it.",
		run: func(r *run) {
			for _, f := range []form{formHold, formHoldKeep, formTry} {
				r.checkJobWithPermits(f)
			}
		},
	},
	{
		Name: "an acquire takes several permits, and one permit changes no frame",
		Rule: "client-rules.md §7.13",
		Why:  "A program that computes its number of permits must also work with 1, and under an older server.",
		run: func(r *run) {
			s := r.servePermits()
			r.occupySlot()
			c := r.takePermits("acquire", request{Slots: new(4), Permits: new(3)})
			c.want(granted)
			r.release(c).want(released)
			r.awaitFirst(s, codec.OpRelease, grantedThree)

			s = r.server()
			s.NoPermits()
			r.openPermits(s)
			for _, do := range []string{"acquire", "hold"} {
				for _, q := range []request{{}, {Limit: new(2)}, {Shared: true}, {Slots: new(codec.MaxSlots)}} {
					q.Permits = new(1)
					c := r.takePermits(do, q)
					c.want(granted)
					r.release(c).want(released)
				}
			}
			r.wantAllOpen(s.Conns())
		},
	},
	{
		Name: "permits are 1 to 64, within a limit or at most 64 slots, and exclude shared, sets and elections",
		Rule: "client-rules.md §7.13",
		Why:  "The server would close the connection that other calls share.",
		run: func(r *run) {
			s := r.servePermits()
			r.checkPermitRefusals(s)
			for _, q := range []request{
				{Permits: new(2), Limit: new(2)},
				{Permits: new(2), Slots: new(2)},
				{Permits: new(codec.MaxPermits), Limit: new(codec.MaxLimit)},
				{Permits: new(codec.MaxPermits), Slots: new(codec.MaxPermits)},
			} {
				c := r.takePermits("hold", q)
				c.want(granted)
				r.awaitFirst(s, codec.OpAcquire, codec.JoinPermits("k", codec.AskPermits(*q.Permits)))
				r.release(c).want(released)
			}
		},
	},
	{
		Name: "a ticket's slots follow from all 64 bits of its token and mask, in ascending order",
		Rule: "client-rules.md §7.13",
		Why:  "Two holders would use one resource.",
		run: func(r *run) {
			const token, text = 1<<62 + 40, "k  8020000080000001" // bits 0, 31, 53 and 63
			s := r.server()
			s.Otherwise(once(codec.OpAcquire, scripted.Func(grantText(token, text))))
			r.openPermits(s)
			c := r.takePermits("acquire", request{Slots: new(64), Permits: new(4)})
			r.wantSlots(c, 8, 30, 40, 41)
			r.dispatch(request{Do: "slot", Ticket: c.id}, "the single slot of several").want(notExecuted)
			release := r.release(c)
			release.wantNotGranted(notHeld) // the server's table has not made this grant
			release.wantNoMask()
			r.awaitFirst(s, codec.OpRelease, text)

			r.servePermits()
			c = r.takeSlot("hold", 4)
			r.wantSlots(c, r.slotOf(c, 4))
			r.servePermits()
			c = r.takePermits("acquire", request{Limit: new(4), Permits: new(2)})
			c.want(granted)
			r.dispatch(request{Do: "slots", Ticket: c.id}, "the slots of a plain semaphore").want(notExecuted)
		},
	},
	{
		Name: "a cancel has the mask of its acquire, and the release of an unused grant that of the grant",
		Rule: "client-rules.md §7.13",
		Why:  "The permits would stay locked for a lease with no program at work.",
		run: func(r *run) {
			s := r.server()
			s.Otherwise(once(codec.OpAcquire, scripted.After(clockSlack, scripted.Func(grantText(77, grantedThree)))))
			r.openPermits(s)
			c := r.takePermits("acquire", request{Limit: new(4), Permits: new(3), Budget: new(seconds(30))})
			c.want(indeterminate) // less than the whole lease is left
			c.wantNoMask()
			r.awaitFirst(s, codec.OpRelease, grantedThree)

			s, grant := r.lateGrantServerWith(grantText(77, grantedThree))
			r.openPermits(s)
			c = r.takePermits("acquire", request{Limit: new(4), Permits: new(3), Wait: new(seconds(1))})
			c.want(indeterminate)
			c.wantNoMask()
			grant()
			r.awaitFirst(s, codec.OpRelease, grantedThree)
			r.awaitFirst(s, codec.OpCancel, askedThree)
		},
	},
	{
		Name: "a grant of another number of permits is a protocol error",
		Rule: "client-rules.md §7.13",
		Why:  "The work would use permits that it does not hold.",
		run: func(r *run) {
			for _, text := range []string{"k  3", "k  f", "k", "other  7", "k  07", "k  B", "k  10000000000000003"} {
				s := r.server()
				s.Otherwise(once(codec.OpAcquire, scripted.Func(grantText(77, text))))
				r.openPermits(s)
				r.takePermits("acquire", request{Limit: new(4), Permits: new(3)}).want(indeterminate)
			}
		},
	},
	{
		Name: "after the loss of a permit, nothing is released while the work runs",
		Rule: "client-rules.md §7.13",
		Why:  "The next holder would get the other resources while they are still in use.",
		run: func(r *run) {
			j := r.startJobWithPermits(formHold, shortLease)
			j.loseAtRenewal()
			r.dispatch(request{Do: "inspect", Key: new("k")}, "inspect").want(done) // follows any release
			if n := len(j.sentOf(stepRelease)); n > 0 {
				r.fail("%d releases were sent while the work runs, want none", n)
			}
			j.awaitLoss("may have freed")
			j.wantNoMask()
		},
	},
	{
		Name: "under an older server, several permits are unsupported, and a resent keep or release is indeterminate",
		Rule: "client-rules.md §7.13",
		Why:  "Such a server closes the connection at a mask, and the earlier copy may have been executed.",
		run: func(r *run) {
			s := r.server()
			s.NoPermits()
			r.openPermits(s)
			for _, do := range []string{"acquire", "hold"} {
				c := r.takePermits(do, request{Limit: new(4), Permits: new(2)})
				c.want(notExecuted)
				c.wantMessage("0.22.0")
				c.wantNoMask()
			}
			r.wantAllOpen(s.Conns())
			for _, step := range []string{stepKeep, stepRelease} {
				j := r.startJobWithPermits(formHold, 30)
				j.setAnswers(step, scripted.Func(func(*scripted.Conn, scripted.Frame) { j.server.downgrade() }))
				j.wantStep(request{Step: step, Keep: keepTime}, indeterminate)
				j.queue(request{Step: stepFail})
				j.report(defaultTimeout)
			}
		},
	},
	{
		Name: "under an older leader, a ticket of several permits is neither renewed nor kept",
		Rule: "client-rules.md §7.13",
		Why:  "A mask would close the connection that other calls share, and the work must learn that its lease expires.",
		run: func(r *run) {
			j := r.startJobWithPermits(formHold, shortLease)
			before := j.server.downgrade()
			j.awaitLoss("0.22.0")
			j.wantNoMask()
			r.wantAllOpen(j.server.Conns()[before:])

			j = r.startJobWithPermits(formHold, 30)
			j.server.downgrade()
			r.dispatch(request{Do: "inspect", Key: new("k")}, "inspect").want(done) // on a new connection
			switch rep := j.step(request{Step: stepKeep, Keep: 10}); rep.Result {
			case notExecuted:
			case indeterminate:
				r.failSlow("the keep is indeterminate (%s), as if it was sent on the old connection", rep.Message)
			default:
				r.fail("a keep within the lease reports %q, want %s", rep.Result, notExecuted)
			}
			j.queue(request{Step: stepFail})
			j.report(defaultTimeout)
		},
	},
	{
		Name: "a timeout names a holder of several permits once, and says how many permits are free",
		Rule: "client-rules.md §8.6",
		Why:  "A caller that times out beside free permits would take the server for broken.",
		run: func(r *run) {
			s := r.servePermits()
			holder := r.takePermits("hold", request{Limit: new(6), Permits: new(4), Name: "trainer"})
			holder.want(granted)
			r.wantTimeoutText(request{Limit: new(6), Permits: new(3)}, "; free permits: 2, waiting callers: 0")
			r.wantTimeoutText(request{Limit: new(4), Permits: new(2)}, "") // the smaller limit leaves none
			r.wantTimeoutText(request{}, "")
			waiter := r.takePermits("acquire", request{Limit: new(6), Permits: new(3)})
			r.until("the large caller waits", func() bool { return s.Waiting("k") == 1 })
			r.wantTimeoutText(request{Limit: new(6)}, "; free permits: 2, waiting callers: 1")
			r.release(holder).want(released)
			waiter.want(granted)
		},
	},
	{
		Name: "a refusal shows the key without its mask",
		Rule: "client-rules.md §7.13",
		Why:  "An operator would look for a key that does not exist.",
		run: func(r *run) {
			deny := scripted.Refuse(codec.RefusalDenied)
			r.servePermits().Script(scripted.Honest(), deny, deny)
			c := r.takePermits("acquire", request{Limit: new(4), Permits: new(2)})
			c.want(granted)
			for _, denied := range []*call{r.release(c), r.takePermits("hold", request{Limit: new(4), Permits: new(2)})} {
				denied.want(notExecuted)
				denied.wantNoMask()
			}
		},
	},
}

// openPermits opens a client, and skips the case unless the driver supports several permits.
func (r *run) openPermits(s *server) {
	r.skipUnless(r.openReporting(request{Addresses: []string{s.addr}}).Permits, "permits")
}

func (r *run) servePermits() *server {
	s := r.server()
	r.openPermits(s)
	return s
}

// occupySlot takes one of four slots, so that the grant of the other three has a gap in its mask.
func (r *run) occupySlot() { r.takeSlot("acquire", 4).want(granted) }

// takePermits begins an acquire or a hold of the key k, by default with a wait of 30 s.
func (r *run) takePermits(do string, q request) *call {
	if q.Wait == nil {
		q.Wait = new(seconds(30))
	}
	if do == "hold" {
		return r.hold(q, *q.Wait, 30)
	}
	if q.Budget == nil {
		q.Budget = new(seconds(0))
	}
	q.Do, q.Key, q.Lease = do, new("k"), new(seconds(30))
	return r.dispatch(q, do)
}

// startJobWithPermits returns a job whose work has begun with grantedThree.
func (r *run) startJobWithPermits(f form, lease seconds) *job {
	j := r.newJob(f)
	r.openPermits(j.server)
	r.occupySlot()
	j.begin(request{Slots: new(4), Permits: new(3)}, lease)
	j.checkTicket()
	return j
}

func (r *run) checkJobWithPermits(f form) {
	j := r.startJobWithPermits(f, shortLease)
	if f == formHold {
		j.awaitSent(renewal)
	}
	j.end(stepReturn, done)
	r.awaitFirst(j.server, codec.OpAcquire, askedThree)
	last := stepRelease
	if j.keeps {
		last = stepKeep
	}
	if len(j.sentOf(last)) == 0 {
		r.fail("%v: no %s was sent, want one", f, last)
	}
	for _, frame := range j.server.Frames() {
		if kind := kindOf(frame); kind != otherRequests && frame.Key != grantedThree {
			r.fail("%v: a %s has the text %q, want %q", f, kind, frame.Key, grantedThree)
		}
	}
}

func (r *run) checkPermitRefusals(s *server) {
	for _, do := range []string{"acquire", "hold"} {
		for _, q := range []request{
			{Permits: new(0)},
			{Permits: new(0), Limit: new(4)},
			{Permits: new(-1), Slots: new(4)},
			{Permits: new(2)},
			{Permits: new(2), Limit: new(1)},
			{Permits: new(2), Shared: true},
			{Permits: new(3), Limit: new(2)},
			{Permits: new(3), Slots: new(2)},
			{Permits: new(codec.MaxPermits + 1), Limit: new(100)},
			{Permits: new(2), Slots: new(codec.MaxPermits + 1)},
		} {
			c := r.takePermits(do, q)
			c.want(notExecuted)
			c.wantMessage("permits")
		}
	}
	r.takePermits("hold", request{Permits: new(2), Keys: []string{"a", "b"}}).want(notExecuted)
	r.takePermits("hold", request{Permits: new(2), Limit: new(2), Keys: []string{"a", "b"}}).want(notExecuted)
	r.jobOn(s, formLead).wantRefusal(request{Permits: new(2), Slots: new(4)})
	features := r.openReporting(request{Addresses: []string{s.addr}})
	if features.Candidates {
		r.jobOn(s, formCandidate).wantRefusal(request{Permits: new(2), Slots: new(4)})
	}
	if features.Spread {
		r.startSpread(request{Permits: new(2), Keys: shards}, 30).want(notExecuted)
	}
	if n := len(s.Frames()); n > 0 {
		r.fail("%d requests were sent, want none", n)
	}
}

// wantSlots awaits a grant of the key k, and checks its ticket's slots and keys.
func (r *run) wantSlots(c *call, want ...int) {
	c.want(granted)
	rep := r.dispatch(request{Do: "slots", Ticket: c.id}, "slots").want(done)
	if !slices.Equal(rep.AllSlots, want) {
		r.fail("the ticket has the slots %v, want %v", rep.AllSlots, want)
	}
	if !slices.Equal(rep.Keys, []string{"k"}) {
		r.fail("the ticket has the keys %q, want only k", rep.Keys)
	}
}

// wantTimeoutText requires that a try-lock times out behind the holder "trainer". Its message must have the text free,
// or no count of free permits if that is empty.
func (r *run) wantTimeoutText(q request, free string) {
	q.Wait = new(seconds(0))
	c := r.takePermits("hold", q)
	c.wantNotGranted("timeout")
	c.wantNoMask()
	message := c.rep.Message
	if !strings.Contains(message, "trainer") {
		r.failSlow("the message %q does not name the holder", message)
	}
	if strings.Count(message, "trainer") > 1 || strings.Contains(message, " more") {
		r.fail("the message %q has several holders, want one", message)
	}
	c.wantMessage(free)
	if free == "" && strings.Contains(message, "free permits") {
		r.fail("the message %q counts free permits, want none", message)
	}
}

func (c *call) wantNoMask() {
	if strings.Contains(c.rep.Message, "k  ") {
		c.r.fail("%s: the message %q has a mask, want only the key", c.what, c.rep.Message)
	}
}

// grantText answers an acquire with a grant that has this text, whatever was asked for.
func grantText(token uint64, text string) func(*scripted.Conn, scripted.Frame) {
	return func(c *scripted.Conn, f scripted.Frame) { c.Send(codec.AppendGranted(nil, token, f.ID, text)) }
}

// downgrade replaces the leader by one without several permits. It returns the number of earlier connections.
func (s *server) downgrade() int {
	s.NoPermits()
	earlier := s.Conns()
	for _, c := range earlier {
		c.Cut()
	}
	return len(earlier)
}
