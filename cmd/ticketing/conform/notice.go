package conform

import (
	"slices"
	"strings"
	"time"

	"ticketing.example/client/scripted"
	"ticketing.example/codec"
)

// noticeCases test how long before the end of its last lease a job's work is told to stop.
var noticeCases = []Case{
	noticeCase("before MAX_HOLD, a leader has a third of its lease to stop",
		notice{form: formLead, lease: 3, maxHold: 15, want: 1}),
	noticeCase("a leader's notice is at most a tenth of MAX_HOLD",
		notice{form: formLead, lease: 9, maxHold: 10, want: 1}),
	noticeCase("a leader has the usual notice if MAX_HOLD is not above its lease",
		notice{form: formLead, lease: 10, maxHold: 10, want: 0.5}),
	noticeCase("hold has the usual notice before MAX_HOLD",
		notice{form: formHold, lease: 9, maxHold: 10, want: 0.5}),
	noticeCase("a candidate that belongs to no worker has no extra margin",
		notice{form: formCandidate, lease: 10, maxHold: 10, want: 0.5}),
	// The server's clock gains a second during the term, so it refuses the renewal that the client takes for the last.
	noticeCase("a leader has its notice although the server refuses the last renewal",
		notice{form: formLead, lease: 6, maxHold: 13, clockGain: 1, want: 1.3}),
	workerNoticeCase("a worker's keys expire 3 ms earlier for each key of its list, and are renewed that much sooner",
		workerNotice{keys: 250, lease: 12, wantExtra: 0.75}),
	workerNoticeCase("a worker's extra margin is at most a tenth of its lease",
		workerNotice{keys: 500, lease: 8, wantExtra: 0.8}),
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

// workerNotice describes a worker whose renewals get no answer.
type workerNotice struct {
	keys      int // in its list
	lease     seconds
	wantExtra seconds // beyond the usual margin
}

func workerNoticeCase(name string, n workerNotice) Case {
	const usualMargin = 500 * time.Millisecond
	return Case{
		Name: name,
		Rule: "client-rules.md §14.13",
		Why:  "In an outage, all steps must stop at once, and the last would run beside the next owner's.",
		run: func(r *run) {
			const key = "s/0"
			g := r.newGroup()
			// Only one key is granted, so that the case does not measure how fast the others stop.
			g.answerWith(func(f scripted.Frame) scripted.Order {
				if f.Op == codec.OpAcquire && f.Key != key && !strings.HasPrefix(f.Key, key+"/") {
					return scripted.Silent()
				}
				return scripted.Honest()
			})
			w := r.startSpread(request{Keys: numberedKeys("s/", n.keys), Interval: longInterval}, n.lease)
			g.awaitFrames(codec.OpExtend, key, 2)
			g.answerWith(func(scripted.Frame) scripted.Order { return scripted.Silent() })

			renewals := slices.DeleteFunc(g.server.Frames(), func(f scripted.Frame) bool { return f.Op != codec.OpExtend || f.Key != key })
			interval, wantInterval := renewals[1].At.Sub(renewals[0].At), n.lease.duration()/3-n.wantExtra.duration()
			if (interval - wantInterval).Abs() > noticeTolerance {
				r.failSlow("two renewals were %v apart, want %v", interval, wantInterval)
			}

			r.untilWithin(restTimeout, "the worker gives the key up", func() bool {
				time.Sleep(50 * time.Millisecond)
				return !slices.Contains(w.leading(), key)
			})
			gaveUpAt := time.Now()
			r.until("the lease expires", func() bool { return g.server.Held(key) == 0 })
			if got, want := time.Since(gaveUpAt), usualMargin+n.wantExtra.duration(); (got - want).Abs() > noticeTolerance {
				r.failSlow("the worker gave the key up %v before it was free, want %v", got, want)
			}
		},
	}
}
