package conform

import (
	"slices"
	"time"

	"ticketing.example/client/scripted"
	"ticketing.example/codec"
)

// withShortLease returns a case body that runs f on a started job, once for each form.
func withShortLease(f func(*job), forms ...form) func(*run) {
	return func(r *run) {
		for _, one := range forms {
			r.tolerateStall(func() { f(r.startJob(one, shortLease)) })
		}
	}
}

// awaitLoss waits until the work is told that its lock is lost, and requires cause in the job's error.
func (j *job) awaitLoss(cause string) {
	j.model, _ = j.after(expiry)
	j.checkTicket()
	j.end(stepReturn, j.outcome(stepReturn, false))
	j.wantMessage(cause)
}

// outlastLease requires that the lock is still held after its first lease.
func (j *job) outlastLease() {
	time.Sleep(time.Until(j.startedAt.Add(shortLease.duration() + 500*time.Millisecond)))
	j.checkTicket()
}

// jobCases test the rules for jobs that the state table in jobtable.go does not cover. Here, a candidate is a
// call of lead that waits for its key.
var jobCases = []Case{
	{
		Name: "work begins only with a quarter of its lease",
		Rule: "client-rules.md §8.4",
		Why:  "With less, there is no time to extend the lease, and the work is stopped as soon as it has begun.",
		run: func(r *run) {
			for _, f := range []form{formHold, formLead} {
				// want counts grants: with under 1 s of the lease left, the client must acquire again.
				for delay, want := range map[time.Duration]int{2 * time.Second: 1, 3100 * time.Millisecond: 2} {
					j := r.newJob(f)
					j.setAnswers(otherRequests, scripted.Choose(func(f scripted.Frame) scripted.Order {
						if f.Op == codec.OpAcquire && j.server.Granted("k") == 0 {
							time.Sleep(delay) // also delays the replies to probes
						}
						return scripted.Honest()
					}))
					j.begin(request{}, 4)
					j.step(request{Step: stepLook})
					if n := j.server.Granted("k"); n < want {
						r.fail("%v has begun under a grant that came %v into a lease of 4 s", f, delay)
					} else if n > want {
						r.failSlow("%v has given up a grant that came %v into a lease of 4 s", f, delay)
					}
					r.tolerateStall(func() { j.end(stepReturn, done) })
				}
			}
		},
	},
	{
		Name: "a nested hold fails at once, until the outer one is released",
		Rule: "client-rules.md §8.3",
		Why:  "It would wait for itself.",
		run: func(r *run) {
			j := r.startJob(formHold, 30)
			inner := request{Step: stepHold, Keys: []string{"k", "other"}, Wait: new(seconds(1))}
			j.wantStep(inner, notExecuted)
			j.wantStep(request{Step: stepHold, Keys: []string{"other"}, Wait: new(seconds(30))}, done)
			j.inject(keepRefused)
			j.wantStep(inner, notExecuted)
			j.inject(releaseConfirmed)
			inner.Wait = new(seconds(30))
			j.wantStep(inner, done)
			j.end(stepReturn, done)
		},
	},
	{
		Name: "hold with wait 0 replaces a connection that was dropped silently",
		Rule: "client-rules.md §8.4",
		Why:  "A NAT drops the idle connection of a scheduler, whose job would then be skipped.",
		run: func(r *run) {
			j := r.startJob(formHold, 30)
			j.end(stepReturn, done)
			idle := len(j.server.Conns())
			j.setAnswers(otherRequests, scripted.Choose(func(f scripted.Frame) scripted.Order {
				if f.Conn <= idle {
					return scripted.Hang()
				}
				return scripted.Honest()
			}))
			r.tolerateStall(func() {
				j.begin(request{Wait: new(seconds)}, 30)
				j.checkTicket()
				j.end(stepReturn, done)
			})
		},
	},
	{
		Name: "work whose keep the disk refuses stays protected",
		Rule: "client-rules.md §9.2",
		Why:  "Renewals pause for a keep. If it were retried for the whole lease, the lock would be lost.",
		run: withShortLease(func(j *job) {
			j.setAnswers(stepKeep, scripted.Refuse(codec.RefusalUnavailable))
			j.wantStep(request{Step: stepKeep, Keep: keepTime}, notExecuted)
			j.outlastLease()
			j.inject(keepConfirmed)
			j.end(stepReturn, done)
		}, formHold),
	},
	{
		Name: "a refused keep does not shorten the lease",
		Rule: "client-rules.md §9.2",
		Why:  "The work would be stopped although nothing has changed.",
		run: withShortLease(func(j *job) {
			j.setAnswers(stepKeep, denied)
			j.wantStep(request{Step: stepKeep, Keep: 2}, notExecuted)
			j.outlastLease()
			j.end(stepReturn, done)
		}, formHold),
	},
	{
		Name: "no renewal is sent while a keep or a release is in flight",
		Rule: "client-rules.md §9.2",
		Why:  "It would lengthen a short keep, or lock the key again after a crash.",
		run: func(r *run) {
			for _, step := range []string{stepKeep, stepRelease} {
				withShortLease(func(j *job) {
					j.setAnswers(step, scripted.After(shortLease.duration()/2, scripted.Honest()))
					j.wantStep(request{Step: step, Keep: keepTime}, done)
					if sent := j.takeSent(); slices.Contains(sent[slices.Index(sent, step)+1:], renewal) {
						r.fail("a renewal has followed the %s", step)
					}
					j.end(stepReturn, done)
				}, formHold)(r)
			}
		},
	},
	{
		Name: "work that outlasts its keep is not repeated",
		Rule: "client-rules.md §9.1",
		Why:  "Keep says that the work is done.",
		run: func(r *run) {
			for _, keep := range []seconds{1, 0.001} { // the second keep time has passed before the call
				j := r.startJob(formLead, 30)
				j.step(request{Step: stepSleep, Wait: new(seconds(0.05))})
				j.wantStep(request{Step: stepKeep, Keep: keep}, done)
				j.step(request{Step: stepSleep, Wait: new(keep * 1.3)})
				if rep := j.step(request{Step: stepLook}); rep.Held || rep.Told > 0 && !j.has(heldAfterKeep) {
					r.fail("after a keep of %v s, held is %v, and told %d", keep, rep.Held, rep.Told)
				}
				j.end(stepReturn, done)
			}
		},
	},
	{
		Name: "close waits for work that is about to end, and sends its release",
		Rule: "client-rules.md §9.5",
		Why:  "Otherwise each deployment blocks the key for a lease.",
		run: func(r *run) {
			for _, f := range []form{formHold, formLead} {
				j := r.startJob(f, 30)
				if !j.has(noCancel) {
					j.inject(cancellation)
				}
				j.queue(request{Step: stepSleep, Wait: new(seconds(0.3))})
				j.queue(request{Step: stepReturn})
				begun := time.Now()
				r.closeClient()
				if released := slices.Contains(j.takeSent(), stepRelease); !released && time.Since(begun) < time.Second {
					r.fail("%v: close has returned after %v, and no release has arrived", f, time.Since(begun))
				} else if !released {
					r.failSlow("%v: no release has arrived", f)
				}
			}
		},
	},
	{
		Name: "close never releases the key of running work, which is told when its lease expires",
		Rule: "client-rules.md §9.5",
		Why:  "Another holder would enter while the work runs.",
		run: withShortLease(func(j *job) {
			j.r.closeClient()
			j.model, _ = j.after(expiry)
			j.checkTicket()
			if slices.Contains(j.takeSent(), stepRelease) {
				j.r.fail("the key was released")
			}
			j.end(stepReturn, j.outcome(stepReturn, false))
			j.wantMessage("closed")
		}, formHold),
	},
	{
		Name: "close ends a waiting candidate",
		Rule: "client-rules.md §9.5",
		Why:  "The program could not exit.",
		run: func(r *run) {
			for _, answer := range []scripted.Order{scripted.Honest(), scripted.Busy()} { // the candidate is queued, or backs off
				j := r.newJob(formLead)
				j.server.Hold("k", time.Hour)
				j.setAnswers(otherRequests, on(codec.OpAcquire, answer))
				j.begin(request{}, 30)
				r.awaitFirst(j.server, codec.OpAcquire, "k")
				r.closeClient()
				j.want(notExecuted, indeterminate) // indeterminate if an attempt was in flight
			}
		},
	},
	{
		Name: "the error of a lost lock says that it may have been freed",
		Rule: "client-rules.md §9.4",
		Why:  "The reader would look for a network fault.",
		run: withShortLease(func(j *job) {
			j.setAnswers(renewal, scripted.Freed())
			j.awaitLoss("freed")
		}, formHold),
	},
	{
		Name: "the error of a lost lock names MAX_HOLD",
		Rule: "client-rules.md §9.4",
		Why:  "Only that setting helps.",
		run: func(r *run) {
			j := r.newJob(formHold)
			j.server.MaxHold(5 * time.Second)
			r.tolerateStall(func() {
				j.begin(request{}, shortLease)
				j.checkTicket()
				j.awaitLoss("MAX_HOLD")
			})
		},
	},
	{
		Name: "the error of a lost lock names a rejected secret",
		Rule: "client-rules.md §9.4",
		Why:  "The reader would look for a network fault.",
		run: func(r *run) {
			j := r.newJob(formHold)
			r.setServerSecret(j.server, "hush")
			r.openJobs(request{Addresses: []string{j.server.addr}, Secret: "hush"})
			r.tolerateStall(func() {
				j.begin(request{}, shortLease)
				j.checkTicket()
				r.setServerSecret(j.server, "another")
				j.server.cutAll()
				j.awaitLoss("secret")
			})
		},
	},
	{
		Name: "the error of a lost lock names the server that was unreachable",
		Rule: "client-rules.md §9.4",
		Why:  "A timeout alone does not say where to look.",
		run: withShortLease(func(j *job) {
			j.server.Close()
			j.awaitLoss(j.server.addr)
		}, formHold),
	},
	{
		Name: "a keep above MAX_HOLD is refused, even if the lease would cover it",
		Rule: "client-rules.md §5.4, §8.2",
		Why:  "Without an extension, the server never learns that the job is done, and the client never learns of a freed key.",
		run: func(r *run) {
			j := r.newJob(formHold)
			j.server.MaxHold(100 * time.Second)
			j.begin(request{Keep: 200}, 250)
			j.queue(request{Step: stepReturn}) // for a client that runs the work
			j.want(notExecuted)
			j.wantMessage("MAX_HOLD")
			if r.acquires("k") > 0 {
				r.fail("an acquire has arrived")
			}

			j = r.newJob(formHold)
			j.server.MaxHold(100 * time.Second)
			j.begin(request{}, 250)
			j.wantStep(request{Step: stepKeep, Keep: 200}, notExecuted)
			j.end(stepReturn, done)
			j.awaitFree("k")
		},
	},
	{
		Name: "a keep in the last second of MAX_HOLD releases the key, as a keep of 0 s",
		Rule: "client-rules.md §5.4, §13.3",
		Why:  "No extension is possible, and the lease would lock the key for much longer than the keep time.",
		run: func(r *run) {
			j := r.newJob(formHold)
			j.server.MaxHold(3 * time.Second)
			j.begin(request{Keep: 3, Wait: new(seconds)}, 250)
			j.step(request{Step: stepSleep, Wait: new(seconds(2.2))})
			j.end(stepReturn, done)
			j.awaitFree("k")
			j.wantOneRelease(true)
		},
	},
}
