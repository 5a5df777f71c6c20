package conform

import (
	"slices"
	"time"

	"ticketing.example/client/scripted"
	"ticketing.example/codec"
)

// successCases test the success of a scheduled job whose keep is lost, late or refused.
var successCases = []Case{
	{
		Name: "a keep that has run out while its reply was lost is no loss",
		Rule: "client-rules.md §13.3",
		Why:  "A job that has run once, and was kept, would report a lost lock.",
		run: func(r *run) {
			const keep seconds = 2
			outlast := keep.duration() + 1500*time.Millisecond
			for _, isCopyLate := range []bool{false, true} {
				j := r.newJob(formHold)
				j.begin(request{Keep: keep, Wait: new(seconds)}, 30)
				j.checkTicket()
				next := scripted.After(outlast, scripted.Honest())
				if !isCopyLate {
					next, _ = outage(outlast)
					j.setAnswers(stepRelease, next)
				}
				j.setAnswers(stepKeep, scripted.CutReply(0, scripted.Honest()), next)
				j.end(stepReturn, done)
			}
		},
	},
	{
		Name: "no plain release follows the unanswered keep of a scheduled job",
		Rule: "client-rules.md §13.3",
		Why:  "If that keep has not arrived, the release marks a finished run as unfinished.",
		run: func(r *run) {
			j := r.outlastKeep(nil, 30)
			j.setAnswers(stepRelease, append(slices.Clip(unanswered), scripted.Honest())...)
			j.end(stepReturn, releaseFailed)
			j.awaitFree("k") // in the background
			j.wantNoPlainRelease()

			j = r.outlastKeep(nil, 30)
			j.setAnswers(stepRelease, append(slices.Clip(unanswered), scripted.Honest())...)
			j.wantStep(request{Step: stepKeep, Keep: zeroKeep}, indeterminate)
			j.end(stepReturn, done)
			j.awaitFree("k")
			j.wantNoPlainRelease()

			const keep seconds = 2
			j = r.newJob(formHold)
			j.begin(request{Keep: keep, Wait: new(seconds)}, 30)
			j.setAnswers(stepKeep, unanswered...)
			r.tolerateStall(func() { j.end(stepReturn, releaseFailed) })
			time.Sleep(keep.duration() + 500*time.Millisecond) // a client may free the key when its keep time is over
			j.wantNoPlainRelease()
		},
	},
	{
		Name: "a scheduled job sends a keep of 0 s if MAX_HOLD refuses the last second of its keep time",
		Rule: "client-rules.md §5.4, §13.3",
		Why:  "A sound job would fail, and its lease would lock the key for much longer than the keep time.",
		run: func(r *run) {
			j := r.newJob(formHold)
			j.setAnswers(stepKeep, scripted.Refuse(codec.RefusalMaxHold))
			j.begin(request{Keep: 0.9, Wait: new(seconds)}, 30)
			j.end(stepReturn, done)
			j.awaitFree("k")
			j.wantOneRelease(true)
		},
	},
	{
		Name: "a scheduled job goes on without its flags under a new leader without jobs",
		Rule: "client-rules.md §13.1",
		Why:  "In a rolling upgrade, that leader would close the connection at each copy, and the job would lose its lock.",
		run: func(r *run) {
			for _, kind := range []string{renewal, stepRelease} {
				r.tolerateStall(func() {
					j := r.outlastKeep(nil, shortLease)
					downgrade := scripted.Func(func(*scripted.Conn, scripted.Frame) { j.server.NoJobs() })
					j.setAnswers(kind, scripted.Then(downgrade, scripted.CutAfter()), scripted.Honest())
					if kind == renewal {
						j.outlastLease()
					}
					j.end(stepReturn, done)
					if token := j.server.Held("k"); token != 0 {
						r.fail("the key is held by the token %d, want it free", token)
					}
				})
			}
		},
	},
}

func (j *job) wantNoPlainRelease() {
	for i, f := range j.sentOf(stepRelease) {
		if !f.Keep {
			j.r.fail("release %d is a plain one, want a keep of 0 s", i+1)
		}
	}
}
