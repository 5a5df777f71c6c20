package conform

import (
	"slices"
	"time"

	"ticketing.example/client/scripted"
)

// resendPause exceeds every client's longest reconnect backoff (§4).
const resendPause = 1500 * time.Millisecond

var noLeader = scripted.Error("no_leader")

// endUnanswered lets the work return, and leaves its release's outcome unknown. Later releases get laterAnswer.
func (j *job) endUnanswered(laterAnswer scripted.Order) {
	j.setAnswers(stepRelease, append(slices.Clone(unanswered), laterAnswer)...)
	j.end(stepReturn, j.outcome(stepReturn, j.finalRequest(stepReturn) == stepRelease))
}

func (j *job) awaitFree(key string) {
	j.r.until(j.what+": the key is released in the background", func() bool { return j.server.Held(key) == 0 })
}

// wantNoReleaseAfterExpiry waits for a short lease to expire, and requires that its release is no longer resent.
func (j *job) wantNoReleaseAfterExpiry() {
	time.Sleep(shortLease.duration())
	j.takeSent()
	time.Sleep(resendPause)
	if slices.Contains(j.takeSent(), stepRelease) {
		j.r.fail("a release has arrived after the lease of %v", shortLease.duration())
	}
}

// resendCases test the final release of a job. If it gets no answer, the client must retry it in the background
// until the lease expires (§9.3).
var resendCases = []Case{
	{
		Name: "a job that ends during an outage frees its key when the service is back",
		Rule: "client-rules.md §9.3",
		Why:  "Otherwise every outage lasts one lease longer for those who wait.",
		run: func(r *run) {
			j := r.startJob(formHold, 30)
			j.setAnswers(stepRelease, noLeader)
			j.end(stepReturn, releaseFailed)
			time.Sleep(6 * time.Second) // other releases are retried for only 5 s
			j.setAnswers(stepRelease)
			j.awaitFree("k")
		},
	},
	{
		Name: "the last release of lead and of every kind of hold is resent",
		Rule: "client-rules.md §9.3",
		Why:  "A semaphore, a reader or a set blocks others just as one key does.",
		run: func(r *run) {
			for _, kind := range kindsOfHold {
				j := r.newJob(formHold)
				j.begin(kind, 30)
				j.checkTicket()
				j.endUnanswered(scripted.Honest())
				j.awaitFree("k")
				j.awaitFree("a")
			}
			j := r.startJob(formLead, 30)
			j.endUnanswered(scripted.Honest())
			j.awaitFree("k")

			j = r.newJob(formHold)
			j.begin(request{Keep: 1, Wait: new(seconds)}, 30) // the keep time ends during the work, so the job releases
			j.step(request{Step: stepSleep, Wait: new(seconds(1.2))})
			j.endUnanswered(scripted.Honest())
			j.awaitFree("k")
		},
	},
	{
		Name: "a release is not resent after the lease has expired",
		Rule: "client-rules.md §9.3",
		Why:  "In a new cluster, the token may be another holder's.",
		run: withShortLease(func(j *job) {
			j.endUnanswered(noLeader)
			j.wantNoReleaseAfterExpiry()
		}, formHold),
	},
	{
		Name: "a key that may have been kept is not released in the background",
		Rule: "client-rules.md §9.3",
		Why:  "Work that is done once in total would run again.",
		run: func(r *run) {
			var jobs []*job
			for _, f := range []form{formHold, formLead} {
				for _, events := range [][]event{{keepConfirmed}, {keepUnanswered}, {keepConfirmed, releaseUnanswered}, {keepUnanswered, releaseUnanswered}} {
					j := r.startJob(f, 30)
					for _, e := range events {
						j.inject(e)
					}
					j.endUnanswered(scripted.Honest())
					time.Sleep(shortestDeadline) // lets a wrong release arrive before the client is replaced
					jobs = append(jobs, j)
				}
			}
			if i := slices.IndexFunc(jobs, func(j *job) bool { return j.server.Held("k") == 0 }); i >= 0 {
				r.fail("job %d (%s) has released its key", i+1, jobs[i].what)
			}
		},
	},
	{
		Name: "the release of a ticket that does not renew is not resent in the background",
		Rule: "client-rules.md §3.1",
		Why:  "It has 5 s in total.",
		run: func(r *run) {
			j := r.newTicketJob()
			j.releaseUnanswered(r.lock("k", defaultParams), scripted.Honest())
			time.Sleep(resendPause)
			if j.server.Held("k") == 0 {
				r.fail("the key was released after its caller had the error")
			}
		},
	},
	{
		Name: "a client whose last release has met a rejected secret stays usable",
		Rule: "client-rules.md §9.3",
		Why:  "The rejection ends the queued calls, and the end of one of them queues another.",
		run: func(r *run) {
			j := r.newJob(formHold)
			r.setServerSecret(j.server, "hush")
			r.openJobs(request{Addresses: []string{j.server.addr}, Secret: "hush"})
			j.begin(request{}, 30)
			j.checkTicket()
			r.setServerSecret(j.server, "another")
			j.server.cutAll()
			j.end(stepReturn, releaseFailed)
			r.setServerSecret(j.server, "hush")
			r.until("an acquire is granted", func() bool {
				return r.acquire("other").want(granted, notExecuted).Result == granted
			})
		},
	},
	{
		Name: "close does not wait for a release that is resent",
		Rule: "client-rules.md §9.3",
		Why:  "Its caller has waited for it already.",
		run: func(r *run) {
			for _, laterAnswer := range []scripted.Order{noLeader, scripted.Silent()} { // the release is queued, or in flight
				j := r.startJob(formHold, 30)
				j.endUnanswered(laterAnswer)
				time.Sleep(100 * time.Millisecond)
				begun := time.Now()
				r.closeClient()
				if took := time.Since(begun); took > 900*time.Millisecond {
					r.failSlow("close took %v", took)
				}
			}
		},
	},
}
