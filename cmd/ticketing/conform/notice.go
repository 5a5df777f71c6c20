package conform

import "time"

// noticeCases test how long before the end of its last lease a job's work is told to stop, when the server's
// MAX_HOLD ends the lock.
var noticeCases = []Case{
	noticeCase("before MAX_HOLD, a leader has a third of its lease to stop",
		notice{form: formLead, lease: 3, maxHold: 15, want: 1}),
	noticeCase("a leader's notice is at most a tenth of MAX_HOLD",
		notice{form: formLead, lease: 9, maxHold: 10, want: 1}),
	noticeCase("a leader has the usual notice if MAX_HOLD is not above its lease",
		notice{form: formLead, lease: 10, maxHold: 10, want: 0.5}),
	noticeCase("hold has the usual notice before MAX_HOLD",
		notice{form: formHold, lease: 9, maxHold: 10, want: 0.5}),
	// The server's clock gains a second during the term, so it refuses the renewal that the client takes for the last.
	noticeCase("a leader has its notice although the server refuses the last renewal",
		notice{form: formLead, lease: 6, maxHold: 13, clockGain: 1, want: 1.3}),
}

// noticeTolerance allows for transit and polling. It is below the difference between any two notices that a
// client could confuse in these cases.
const noticeTolerance = 300 * time.Millisecond

// notice describes a job that runs until MAX_HOLD ends it.
type notice struct {
	form      form
	lease     seconds
	maxHold   seconds
	clockGain seconds // the server reaches MAX_HOLD this much early
	want      seconds // from the signal to stop until the key is free
}

func noticeCase(name string, n notice) Case {
	return Case{
		Name: name,
		Rule: "client-rules.md §6.3",
		Why:  "Work that is told too late runs beside the next holder's. Work that is told too early loses its time.",
		run: func(r *run) {
			j := r.newJob(n.form)
			j.server.MaxHold(n.maxHold.duration())
			j.begin(request{}, n.lease)
			j.checkTicket()
			j.server.MaxHold((n.maxHold - n.clockGain).duration())
			r.untilWithin(n.maxHold.duration()+defaultTimeout, "the work is told to stop", func() bool {
				time.Sleep(50 * time.Millisecond)
				return j.step(request{Step: stepLook}).Told > 0
			})
			toldAt := time.Now()
			j.model, _ = j.after(expiry)
			j.checkTicket()
			r.until("the lease expires", func() bool { return j.server.Held("k") == 0 })
			if got := time.Since(toldAt); (got - n.want.duration()).Abs() > noticeTolerance {
				r.failSlow("the work was told %v before its key was free, want %v", got, n.want.duration())
			}
			if locked := time.Since(j.startedAt); locked < (n.maxHold-n.clockGain-1).duration()-noticeTolerance { // leases are whole seconds
				r.failSlow("the key was free after %v, and MAX_HOLD is %v", locked, n.maxHold.duration())
			}
			if n.form == formCandidate {
				(&candidate{j}).finish()
				return
			}
			r.tolerateStall(func() { j.end(stepStop, j.outcome(stepStop, false)) })
		},
	}
}
