package conform

import "time"

// noticeCases test how long before the end of its last lease a job's work is told to stop, when the server's
// MAX_HOLD ends the lock.
var noticeCases = []Case{
	noticeCase("before MAX_HOLD, a leader has a third of its lease to stop", formLead, 3, 15, 1),
	noticeCase("a leader's notice is at most a tenth of MAX_HOLD", formLead, 9, 10, 1),
	noticeCase("a leader has the usual notice if MAX_HOLD is not above its lease", formLead, 10, 10, 0.5),
	noticeCase("hold has the usual notice before MAX_HOLD", formHold, 9, 10, 0.5),
}

// fastClockCases repeat that test with a server whose clock gains a second during the term. It refuses the renewal
// that the client takes for the last one.
var fastClockCases = []Case{
	noticeCaseWithGain("a leader has its notice although the server refuses the last renewal", formLead, 6, 13, 1, 1.3),
}

// noticeTolerance allows for transit and polling. It is below the difference between any two notices that a
// client could confuse in these cases.
const noticeTolerance = 300 * time.Millisecond

func noticeCase(name string, f form, lease, maxHold, notice seconds) Case {
	return noticeCaseWithGain(name, f, lease, maxHold, 0, notice)
}

// noticeCaseWithGain has the server reach MAX_HOLD early by gain.
func noticeCaseWithGain(name string, f form, lease, maxHold, gain, notice seconds) Case {
	return Case{
		Name: name,
		Rule: "client-rules.md §6.3",
		Why:  "Work that is told too late runs beside the next holder's. Work that is told too early loses its time.",
		run: func(r *run) {
			j := r.newJob(f)
			j.server.MaxHold(maxHold.duration())
			j.begin(request{}, lease)
			j.checkTicket()
			j.server.MaxHold((maxHold - gain).duration())
			r.untilWithin(maxHold.duration()+defaultTimeout, "the work is told to stop", func() bool {
				time.Sleep(50 * time.Millisecond)
				return j.step(request{Step: stepLook}).Told > 0
			})
			toldAt := time.Now()
			j.model, _ = j.after(expiry)
			j.checkTicket()
			r.until("the lease expires", func() bool { return j.server.Held("k") == 0 })
			if got := time.Since(toldAt); (got - notice.duration()).Abs() > noticeTolerance {
				r.failSlow("the work was told %v before its key was free, want %v", got, notice.duration())
			}
			if locked := time.Since(j.startedAt); locked < (maxHold-gain-1).duration()-noticeTolerance { // leases are whole seconds
				r.failSlow("the key was free after %v, and MAX_HOLD is %v", locked, maxHold.duration())
			}
			if f == formCandidate {
				(&candidate{j}).finish()
				return
			}
			r.tolerateStall(func() { j.end(stepStop, j.outcome(stepStop, false)) })
		},
	}
}
