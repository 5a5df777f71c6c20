package conform

import (
	"slices"
	"time"

	"ticketing.example/client/scripted"
	"ticketing.example/codec"
)

// doubtCases test a scheduled job whose key is held by a runner that may be dead.
var doubtCases = []Case{
	{
		Name: "try-hold with keep takes over from a dead runner when its lease ends",
		Rule: "client-rules.md §13.4",
		Why:  "It would skip the job in silence, and nobody would do the work.",
		run: func(r *run) {
			// The first lease outlasts the 5 s that a try-lock has for itself. The wait of 1 s comes second, because a
			// driver that has just started can need longer than that to connect.
			for i, lease := range []time.Duration{6500 * time.Millisecond, 2500 * time.Millisecond} {
				j := r.newJob(formTryKeep)
				j.server.HoldDeadJob("k", lease)
				j.begin(request{Keys: oneKeyAndASet[i], Wait: new(seconds(i))}, 250)
				j.checkTicket()
				j.wantAskedAgain(int(lease/time.Second) + 1)
				j.wantShortFirstLease()
				j.end(stepReturn, done)
				if len(j.sentOf(stepKeep)) == 0 {
					r.fail("the run that has taken over was not kept")
				}
			}
		},
	},
	{
		Name: "try-hold with keep skips at the doubted runner's sign of life",
		Rule: "client-rules.md §13.4",
		Why:  "After each failover, a caller beside a sound job would fail, or wait for its end.",
		run: func(r *run) {
			j := r.newJob(formTryKeep)
			j.server.Hold("k", time.Hour)
			j.setAnswers(otherRequests, once(codec.OpAcquire, scripted.Doubt()))
			j.begin(request{Wait: new(seconds)}, 30)
			j.want(skipped)
			j.wantAskedAgain(1)
		},
	},
	{
		Name: "a caller that has doubted a runner does not repeat the job that this one finishes",
		Rule: "client-rules.md §13.3, §13.4",
		Why:  "After its keep time, a success frees the key at once, and the job would run twice.",
		run: func(r *run) {
			runner := r.outlastKeep(nil, 30)
			runner.setAnswers(otherRequests, scripted.Choose(func(f scripted.Frame) scripted.Order {
				if f.Op == codec.OpAcquire && !f.Again {
					return scripted.Doubt()
				}
				return scripted.Honest()
			}))
			caller := r.jobOn(runner.server, formTryKeep)
			caller.begin(request{Wait: new(seconds)}, 30)
			caller.queue(request{Step: stepReturn}) // for a client that runs the work
			r.until("the caller asks again", func() bool { return runner.server.Waiting("k") == 1 })
			runner.end(stepReturn, done)
			caller.want(skipped)
		},
	},
	{
		Name: "hold takes a doubt for a timeout",
		Rule: "client-rules.md §13.4",
		Why:  "It fails aloud anyway, and its wait is exact.",
		run: func(r *run) {
			j := r.tryBehind((*scripted.Server).HoldDeadJob, formHoldKeep, nil)
			j.wantNotGranted("timeout")
			if n := r.acquires("k"); n != 1 {
				r.fail("%d acquires have arrived, want 1", n)
			}
		},
	},
	{
		Name: "a cancellation or a close ends a doubt at once",
		Rule: "client-rules.md §13.4",
		Why:  "A shutdown would hang for the dead runner's lease, or pass for a skip.",
		run: func(r *run) {
			for _, closes := range []bool{false, true} {
				j := r.tryBehind((*scripted.Server).HoldDeadJob, formTryKeep, nil)
				r.until("the caller asks again", func() bool { return j.server.Waiting("k") == 1 })
				if closes || j.has(noCancel) {
					r.closeClient()
					j.want(notExecuted, indeterminate)
				} else {
					r.cancel(j.call)
					j.want(cancelled)
				}
			}
		},
	},
	{
		Name: "a doubt survives a short outage, as a try-lock does",
		Rule: "client-rules.md §13.4",
		Why:  "A failover that outlasts the current second would fail the one caller that takes over.",
		run: func(r *run) {
			for _, losesAttempt := range []bool{false, true} {
				j := r.newJob(formTryKeep)
				j.server.HoldDeadJob("k", 3*time.Second)
				j.begin(request{Wait: new(seconds)}, 30)
				r.until("the caller asks again", func() bool { return j.server.Waiting("k") == 1 })
				j.failFor(2500*time.Millisecond, otherRequests)
				if losesAttempt {
					j.server.cutAll()
				}
				j.queue(request{Step: stepReturn})
				if rep := j.report(defaultTimeout); rep.Result != done {
					r.failSlow("%s ends with %q (%s), want %s", j.what, rep.Result, rep.Message, done)
				}
			}
		},
	},
}

// wantShortFirstLease requires that a job with a long lease has waited for a short one, and has marked its extension (§8.5).
func (j *job) wantShortFirstLease() {
	for _, f := range j.server.Frames() {
		if f.Again && f.Lease != 30 {
			j.r.fail("a repeated acquire asks for a lease of %d s, want 30", f.Lease)
		}
	}
	if renewals := j.sentOf(renewal); len(renewals) == 0 || !renewals[0].Job {
		j.r.fail("the renewals before the work are %+v, want one with the flag job", renewals)
	}
}

// wantAskedAgain requires that up to most acquires have followed the first, each with the flag again and a wait of a second.
func (j *job) wantAskedAgain(most int) {
	acquires := slices.DeleteFunc(j.server.Frames(), func(f scripted.Frame) bool { return f.Op != codec.OpAcquire })
	if n := len(acquires) - 1; n < 1 || n > most {
		j.r.failSlow("the caller has asked again %d times, want 1 to %d", n, most)
	}
	var waited time.Duration // by the earlier attempts
	for i, f := range acquires {
		if f.Waited < waited/2 { // the history would show only the last second of a takeover
			j.r.fail("acquire %d says that its caller has waited %v, want about %v", i+1, f.Waited, waited)
		}
		waited += f.ExactWait
		if !f.Job || f.Again != (i > 0) {
			j.r.fail("acquire %d has the flag job: %v, and again: %v, want true and %v", i+1, f.Job, f.Again, i > 0)
		}
		if f.Again && (f.ExactWait > time.Second || f.ExactWait < time.Second/2) {
			j.r.failSlow("acquire %d waits for %v, want 1s", i+1, f.ExactWait)
		}
	}
}
