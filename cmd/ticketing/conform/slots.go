package conform

import (
	"slices"
	"strconv"

	"ticketing.example/client/scripted"
	"ticketing.example/codec"
)

// stepSlot has the work report its slot.
const stepSlot = "slot"

// slotCases test the semaphore whose holders each get a number.
var slotCases = []Case{
	{
		Name: "each holder of a pool has its own slot, and a waiter gets the one that is freed",
		Rule: "client-rules.md §7.12",
		Why:  "Two holders would use one resource.",
		run: func(r *run) {
			s := r.server()
			r.openSlots(s)
			holders := map[int]*call{}
			for _, do := range []string{"acquire", "hold", "acquire"} {
				s.Hold("other", 0) // with this and the next token, the holder's would have the last one's remainder
				s.Hold("another", 0)
				c := r.takeSlot(do, 3)
				holders[r.slotOf(c, 3)] = c
			}
			if len(holders) != 3 {
				r.fail("three holders have %d different slots, want 3", len(holders))
			}
			waiter := r.takeSlot("hold", 3)
			r.until("the fourth caller waits", func() bool { return s.Waiting("k") == 1 })
			r.release(holders[1]).want(released)
			if slot := r.slotOf(waiter, 3); slot != 1 {
				r.fail("the waiter has the slot %d, want the freed slot 1", slot)
			}
		},
	},
	{
		Name: "every job can have a slot, and each of its extensions says so",
		Rule: "client-rules.md §7.12",
		Why:  "After a crash of the server, two holders could take back one slot.",
		run: func(r *run) {
			for _, f := range []form{formHoldKeep, formTry, formLead, formCandidate} {
				r.checkJobWithSlot(f)
			}
		},
	},
	{
		Name: "a ticket that has asked for no slot has none",
		Rule: "client-rules.md §7.12",
		Why:  "Its number would be that of another holder.",
		run: func(r *run) {
			r.openSlots(r.server())
			for key, limit := range map[string]*int{"lock": nil, "one": new(1), "semaphore": new(4)} {
				c := r.dispatch(request{Do: "acquire", Key: &key, Lease: new(seconds(30)), Budget: new(seconds(0)), Limit: limit}, "acquire")
				c.want(granted)
				r.dispatch(request{Do: "slot", Ticket: c.id}, "the slot of "+key).want(notExecuted)
			}
		},
	},
	{
		Name: "slots are 1 to 1024, and exclude a limit, shared and several keys",
		Rule: "client-rules.md §7.12",
		Why:  "The server would close the connection that other calls share.",
		run: func(r *run) {
			s := r.server()
			r.openSlots(s)
			for _, q := range []request{
				{Slots: new(0)}, {Slots: new(codec.MaxSlots + 1)}, {Slots: new(2), Limit: new(2)}, {Slots: new(1), Limit: new(1)},
				{Slots: new(2), Shared: true}, {Slots: new(1), Keys: []string{"a", "b"}},
			} {
				r.hold(q, 30, 30).want(notExecuted)
			}
			if frames := s.Frames(); len(frames) != 0 {
				r.fail("%d requests were sent, want none", len(frames))
			}
			r.slotOf(r.takeSlot("hold", codec.MaxSlots), codec.MaxSlots)
		},
	},
	{
		Name: "under a server without slots, only the acquires of several slots fail",
		Rule: "client-rules.md §7.12",
		Why:  "Such a server closes the connection at the flag, and a plain semaphore would give no slot.",
		run: func(r *run) {
			s := r.server()
			s.NoSlots()
			r.openSlots(s)
			for _, do := range []string{"acquire", "hold"} {
				c := r.takeSlot(do, 2)
				c.want(notExecuted)
				c.wantMessage("slots")
			}
			j := r.jobOn(s, formLead)
			j.begin(request{Slots: new(2)}, 30)
			j.want(notExecuted)
			if n := r.acquires("k"); n != 0 {
				r.fail("%d acquires were sent, want none", n)
			}
			r.slotOf(r.takeSlot("hold", 1), 1)
			r.wantAllOpen(s.Conns())
		},
	},
	{
		Name: "a holder keeps its slot under a new leader without slots",
		Rule: "client-rules.md §7.12",
		Why:  "A rolling upgrade would cost a sound job its lock.",
		run: func(r *run) {
			s := r.server()
			r.openSlots(s)
			c := r.hold(request{Slots: new(2)}, 30, shortLease)
			c.want(granted)
			s.NoSlots()
			before := len(s.Conns())
			s.cutAll()
			r.until("the new leader gets a renewal", func() bool {
				renewals := s.framesForK(codec.OpExtend)
				return len(renewals) > 0 && renewals[len(renewals)-1].Conn > before
			})
			r.release(c).want(released)
		},
	},
}

// openSlots opens a client, and skips the case unless the driver supports slots.
func (r *run) openSlots(s *server) {
	r.skipUnless(r.openReporting(request{Addresses: []string{s.addr}}).Slots, "slots")
}

// wantAllOpen requires that an older server has closed none of these connections at a frame that it does not know.
func (r *run) wantAllOpen(conns []*scripted.Conn) {
	if slices.ContainsFunc(conns, (*scripted.Conn).Ended) {
		r.fail("a connection has closed, want all to stay open")
	}
}

// takeSlot begins an acquire or a hold of the key k.
func (r *run) takeSlot(do string, slots int) *call {
	if do == "hold" {
		return r.hold(request{Slots: &slots}, 30, 30)
	}
	return r.dispatch(request{Do: do, Key: new("k"), Wait: new(seconds(30)), Lease: new(seconds(30)), Budget: new(seconds(0)), Slots: &slots}, do)
}

// slotOf awaits a grant, and returns its slot.
func (r *run) slotOf(c *call, slots int) int {
	token := c.want(granted).Token
	rep := r.dispatch(request{Do: "slot", Ticket: c.id}, "slot").want(done)
	r.checkSlot(rep.Slot, token, slots)
	return rep.Slot
}

func (r *run) checkSlot(slot int, token string, slots int) {
	number, err := strconv.ParseUint(token, 10, 64)
	r.check(err)
	if want := int(number % uint64(slots)); slot != want {
		r.fail("the token %s has the slot %d of %d, want %d", token, slot, slots, want)
	}
}

func (r *run) checkJobWithSlot(f form) {
	const slots = 7
	j := r.newJob(f)
	r.openSlots(j.server)
	j.server.Hold("other", 0) // so that the token differs from the number of the grant
	j.begin(request{Slots: new(slots)}, shortLease)
	r.checkSlot(j.step(request{Step: stepSlot}).Slot, j.step(request{Step: stepLook}).Token, slots)
	j.awaitSent(renewal)
	j.wantStep(request{Step: stepKeep, Keep: keepTime}, done)
	for _, frame := range j.server.Frames() {
		statesLimit := frame.Op == codec.OpAcquire || frame.Op == codec.OpExtend
		if statesLimit && (!frame.Slot || frame.Limit != slots) {
			r.fail("%v: a request %c has the limit %d and the flag slot: %v, want %d and true", f, rune(frame.Op), frame.Limit, frame.Slot, slots)
		}
		if frame.Op == codec.OpAcquire && !frame.MixLimits {
			r.fail("%v: the acquire does not mix limits, want it to, so that the pool can be resized", f)
		}
	}
	if f == formCandidate {
		r.cancel(j.call)
	}
	j.queue(request{Step: stepReturn})
	j.want(done)
}
