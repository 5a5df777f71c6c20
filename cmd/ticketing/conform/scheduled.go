package conform

import (
	"slices"
	"time"

	"ticketing.example/client/scripted"
	"ticketing.example/codec"
)

const (
	// briefKeep is a keep time that work outlasts with outlastKeep.
	briefKeep seconds = 0.05
	// zeroKeep stands for 0, which a request would omit. It is over at once, also in a client that counts it from the call.
	zeroKeep seconds = 1e-9
)

var (
	scheduledForms = []form{formHoldKeep, formTryKeep}
	oneKeyAndASet  = [][]string{{"k"}, {"a", "k"}}
)

// scheduledCases test that a scheduled job, a renewed lock with a keep time, tells the server how its run ends.
var scheduledCases = []Case{
	{
		Name: "a scheduled job says so in its acquire and in each renewal",
		Rule: "client-rules.md §13.1",
		Why:  "Its failure would raise no alarm, and the next caller would skip the job beside a dead runner.",
		run: func(r *run) {
			for i, f := range scheduledForms {
				r.tolerateStall(func() { r.wantJobFlags(f, request{Keys: oneKeyAndASet[i]}, true) })
			}
		},
	},
	{
		Name: "no other lock passes for a scheduled job",
		Rule: "client-rules.md §13.1",
		Why:  "Its release would raise a false alarm.",
		run: func(r *run) {
			for _, f := range []form{formHold, formTry, formLead} {
				r.tolerateStall(func() { r.wantJobFlags(f, request{}, false) })
			}
			kinds := []request{{Limit: new(1)}, {Limit: new(2)}, {Shared: true}}
			if r.openReporting(request{Addresses: []string{unreachable}}).Slots {
				kinds = append(kinds, request{Slots: new(1)})
			}
			for _, q := range kinds {
				r.tolerateStall(func() { r.wantJobFlags(formHoldKeep, q, false) })
			}
		},
	},
	{
		Name: "a scheduled job renews every 10 s, however long its lease",
		Rule: "client-rules.md §13.2",
		Why:  "After 15 s of silence, the server doubts that it is alive, and the next caller waits.",
		run: func(r *run) {
			j := r.newJob(formTryKeep)
			j.begin(request{Wait: new(seconds)}, 250)
			j.checkTicket()
			for n := range 2 {
				r.untilWithin(13*time.Second, "a renewal arrives", func() bool { return len(j.sentOf(renewal)) > n })
			}
			j.end(stepReturn, done)
		},
	},
	{
		Name: "under a server without jobs, a scheduled job sends no flag, and releases after its keep time",
		Rule: "client-rules.md §13.1, §13.3",
		Why:  "Such a server closes the connection at a flag, and at a keep of 0 s.",
		run: func(r *run) {
			j := r.newJob(formTry)
			j.server.NoJobs()
			r.openJobs(request{Addresses: []string{j.server.addr}})
			r.tolerateStall(func() {
				j.begin(request{Keep: briefKeep, Wait: new(seconds)}, shortLease)
				j.awaitSent(renewal)
				j.end(stepReturn, done)
			})
			j.wantOneRelease(false)
		},
	},
	{
		Name: "a success after the keep time sends a keep of 0 s, and nothing else does",
		Rule: "client-rules.md §13.3",
		Why:  "A release marks the run as unfinished, and lets a caller that has doubted it run the job again.",
		run: func(r *run) {
			for _, keys := range oneKeyAndASet {
				for lastStep, result := range map[string]string{stepReturn: done, stepFail: workFailed} {
					j := r.outlastKeep(keys, 30)
					j.end(lastStep, result)
					j.wantOneRelease(lastStep == stepReturn)
				}
			}
			for _, step := range []string{stepKeep, stepRelease} {
				j := r.outlastKeep(nil, 30)
				j.wantStep(request{Step: step, Keep: zeroKeep}, done)
				j.end(stepReturn, done)
				j.wantOneRelease(step == stepKeep)
			}
		},
	},
	{
		Name: "a keep outlasts an outage within the lease, and asks only for what is left of the keep time",
		Rule: "client-rules.md §13.3",
		Why:  "A waiting host would run the finished job again. A keep that ends late can make the next run skip.",
		run: func(r *run) {
			j := r.startJob(formHoldKeep, 60)
			granted := time.Now()
			j.failFor(17*time.Second, stepKeep)
			j.queue(request{Step: stepReturn})
			j.wantWithin(30*time.Second, done)
			for _, f := range j.sentOf(stepKeep) {
				left := keepTime.duration() - f.At.Sub(granted)
				if asked := time.Duration(f.Seconds) * time.Second; (asked - left).Abs() > 2*time.Second {
					r.failSlow("a keep asks for %v when %v are left of the keep time", asked, left)
				}
			}
			if j.server.Held("k") == 0 {
				r.fail("the key is free, want it kept")
			}
		},
	},
	{
		Name: "a keep of 0 s outlasts an outage too, also if the keep time ends in it",
		Rule: "client-rules.md §13.3",
		Why:  "A caller that doubts the runner would take over at the end of its lease, and run the finished job again.",
		run: func(r *run) {
			for _, keep := range []seconds{briefKeep, 2} {
				j := r.newJob(formHold)
				j.begin(request{Keep: keep, Wait: new(seconds)}, 30)
				j.step(request{Step: stepSleep, Wait: new(2 * briefKeep)})
				over := j.failFor(keep.duration()+6*time.Second, stepKeep, stepRelease)
				j.end(stepReturn, done)
				j.awaitFree("k")
				if !slices.ContainsFunc(j.sentOf(stepRelease), func(f scripted.Frame) bool { return f.Keep && f.At.After(over) }) {
					r.fail("no keep of 0 s has arrived after the outage")
				}
			}
		},
	},
	{
		Name: "a keep is given up when the lease ends",
		Rule: "client-rules.md §13.3",
		Why:  "The job would hang, and after a crash of the server a late keep could lock the key beside its next holder.",
		run: withShortLease(func(j *job) {
			j.failFor(time.Hour, stepKeep)
			j.queue(request{Step: stepReturn})
			j.want(releaseFailed)
		}, formHoldKeep),
	},
	{
		Name: "a cancelled job goes on with its keep, but not until its lease ends",
		Rule: "client-rules.md §13.3",
		Why:  "A shutdown must neither lose the keep in a short outage, nor hang in a long one.",
		run: func(r *run) {
			for outage, result := range map[time.Duration]string{2 * time.Second: done, time.Hour: releaseFailed} {
				j := r.startJob(formHoldKeep, 250)
				if j.has(noCancel) {
					j.end(stepReturn, done)
					return
				}
				over := j.failFor(outage, stepKeep)
				j.queue(request{Step: stepReturn})
				j.awaitSent(stepKeep)
				r.cancel(j.call)
				j.wantWithin(25*time.Second, result, cancelled) // a runtime may report the cancellation first
				if result == done {
					r.until("the keep arrives", func() bool {
						return slices.ContainsFunc(j.sentOf(stepKeep), func(f scripted.Frame) bool { return f.At.After(over) })
					})
				}
			}
		},
	},
	{
		Name: "close ends a keep that waits for a server",
		Rule: "client-rules.md §13.3",
		Why:  "The program could not exit.",
		run: func(r *run) {
			j := r.startJob(formHoldKeep, 250)
			j.failFor(time.Hour, stepKeep)
			j.queue(request{Step: stepReturn})
			j.awaitSent(stepKeep)
			r.closeClient()
			j.want(releaseFailed)
		},
	},
}

// wantJobFlags runs work until its first renewal, and checks the flag job in its requests.
func (r *run) wantJobFlags(f form, q request, want bool) {
	j := r.newJob(f)
	j.begin(q, shortLease)
	j.awaitSent(renewal)
	j.end(stepReturn, done)
	for _, frame := range j.server.Frames() {
		if (frame.Op == codec.OpAcquire || frame.Renew) && frame.Job != want {
			r.fail("%v: the flag job of a request %c with the limit %d is %v, want %v", f, rune(frame.Op), frame.Limit, frame.Job, want)
		}
	}
}

// outlastKeep returns a scheduled job whose work has run for longer than its keep time.
func (r *run) outlastKeep(keys []string, lease seconds) *job {
	j := r.newJob(formHold)
	j.begin(request{Keys: keys, Keep: briefKeep, Wait: new(seconds)}, lease)
	j.step(request{Step: stepSleep, Wait: new(2 * briefKeep)})
	return j
}

// outage returns an order that answers as a cluster without a leader does, for d from now, and when that ends.
func outage(d time.Duration) (_ scripted.Order, end time.Time) {
	end = time.Now().Add(d)
	return scripted.Choose(func(f scripted.Frame) scripted.Order {
		if f.At.Before(end) {
			return scripted.Error(codec.ReasonNoLeader.String())
		}
		return scripted.Honest()
	}), end
}

// failFor begins an outage for requests of these kinds. It returns when that ends.
func (j *job) failFor(d time.Duration, kinds ...string) time.Time {
	order, end := outage(d)
	for _, kind := range kinds {
		j.setAnswers(kind, order)
	}
	return end
}

// sentOf returns the requests of one kind that have arrived.
func (j *job) sentOf(kind string) []scripted.Frame {
	return slices.DeleteFunc(j.server.Frames(), func(f scripted.Frame) bool { return kindOf(f) != kind })
}

// wantOneRelease requires that one request has freed the key, and that it was a keep of 0 s or a plain release.
func (j *job) wantOneRelease(asKeep bool) {
	releases := j.sentOf(stepRelease)
	if len(releases) != 1 {
		j.r.fail("%d requests have freed the key, want 1", len(releases))
	}
	if got := releases[0].Keep; got != asKeep {
		j.r.fail("the key was freed by a keep of 0 s: %v, want %v", got, asKeep)
	}
}
