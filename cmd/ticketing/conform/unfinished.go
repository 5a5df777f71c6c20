package conform

import (
	"regexp"
	"slices"
	"time"

	"ticketing.example/client/scripted"
	"ticketing.example/codec"
)

var aboutAnHourLeft = regexp.MustCompile(`expires in 3[56]\d\d(\D|$)`)

// unfinishedCases test that no job reports success if it is half done, and that none runs twice or beside another.
var unfinishedCases = []Case{
	{
		Name: "try-hold with keep fails if the holder has disconnected, and otherwise skips",
		Rule: "client-rules.md §8.8",
		Why:  "The retry of a killed job would report success, and nobody would do the work.",
		run: func(r *run) {
			for _, keys := range [][]string{{"k"}, {"a", "k"}} {
				for _, f := range []form{formTryKeep, formHoldKeep, formHold} {
					j := r.tryBehind((*scripted.Server).HoldDisconnected, f, keys)
					j.wantNotGranted("timeout")
					j.wantMessage("has disconnected")
					if !aboutAnHourLeft.MatchString(j.rep.Message) {
						r.fail("the message %q does not say that the lease expires in about 3600 s", j.rep.Message)
					}
				}
				r.tryBehind((*scripted.Server).HoldDisconnected, formTry, keys).want(skipped)
				r.tryBehind((*scripted.Server).Hold, formTryKeep, keys).want(skipped)
			}
		},
	},
	{
		Name: "try-hold with keep skips if it cannot learn who holds the key",
		Rule: "client-rules.md §8.8",
		Why:  "The job is probably running elsewhere, and a false alarm would teach people to ignore the true ones.",
		run: func(r *run) {
			j := r.newJob(formTryKeep)
			j.server.HoldDisconnected("k", time.Hour)
			j.setAnswers(otherRequests, on(codec.OpInspect, denied))
			j.begin(request{Wait: new(seconds)}, 30)
			j.want(skipped)
		},
	},
	{
		Name: "try-hold with keep waits for a slow answer about the holder",
		Rule: "client-rules.md §8.6, §8.8",
		Why:  "That answer decides the result. Without it, the retry of a killed job would be skipped in silence.",
		run: func(r *run) {
			const delay = 3 * time.Second // for all keys together
			for _, keys := range [][]string{{"k"}, {"a", "k"}} {
				j := r.newJob(formTryKeep)
				j.server.HoldDisconnected("k", time.Hour)
				j.setAnswers(otherRequests, on(codec.OpInspect, scripted.After(delay/time.Duration(len(keys)), scripted.Honest())))
				j.begin(request{Keys: keys, Wait: new(seconds)}, 30)
				rep := j.report(defaultTimeout)
				if took := time.Since(j.startedAt); rep.Result == skipped && took >= 5*time.Second {
					r.failSlow("the job is skipped after %v", took)
				}
				j.wantNotGranted("timeout")
				j.wantMessage("has disconnected")
			}
		},
	},
	{
		Name: "without keep, a timeout does not wait long for an answer about the holder",
		Rule: "client-rules.md §8.6",
		Why:  "That answer only improves the message.",
		run: func(r *run) {
			j := r.newJob(formTry)
			j.server.Hold("k", time.Hour)
			j.setAnswers(otherRequests, on(codec.OpInspect, scripted.Silent()))
			j.begin(request{Wait: new(seconds)}, 30)
			j.want(skipped)
			if took := time.Since(j.startedAt); took > 3*time.Second {
				r.failSlow("the job is skipped after %v, want about 1 s at most", took)
			}
		},
	},
	{
		Name: "try-hold does not keep cancelled work",
		Rule: "client-rules.md §9.3",
		Why:  "It may be half done, and its replacement would skip it.",
		run: func(r *run) {
			r.runSequences(model{form: formTryKeep, state: stateHeld}, cancellation)
		},
	},
	{
		Name: "work that closes its ticket is kept only if it succeeds, and its release still frees the key",
		Rule: "client-rules.md §9.3",
		Why:  "A close cannot see how the work ends. Other hosts would skip a failed job, or repeat a finished one.",
		run: func(r *run) {
			closes := r.openReporting(request{Addresses: []string{unreachable}}).TicketClose
			closed := func(f form, q request) *job {
				j := r.newJob(f)
				j.begin(q, 30)
				if closes {
					j.wantStep(request{Step: stepClose}, done)
				}
				return j
			}
			for i, q := range []request{{}, {Shared: true}} {
				j := closed(scheduledForms[i], q)
				j.checkTicket()
				j.end(stepFail, workFailed)
				j.wantOneRelease(false)

				j = closed(scheduledForms[i], q)
				j.end(stepReturn, done)
				j.wantKept("k")
			}

			rateLimit := closed(formHoldKeep, request{Limit: new(2)})
			rateLimit.end(stepReturn, done)
			rateLimit.wantKept("k")

			released := closed(formHoldKeep, request{})
			released.wantStep(request{Step: stepRelease}, done)
			released.wantOneRelease(false)
			released.end(stepReturn, done)
		},
	},
	{
		Name: "a job whose keep time is over does not release a key that its work may have kept",
		Rule: "client-rules.md §9.3",
		Why:  "The job would run again within the time that its work has asked for.",
		run: func(r *run) {
			j := r.newJob(formHold)
			j.begin(request{Keep: 0.1, Wait: new(seconds)}, 30)
			j.inject(keepUnanswered)
			j.step(request{Step: stepSleep, Wait: new(seconds(0.2))})
			j.end(stepReturn, done)
			if slices.Contains(j.takeSent(), stepRelease) {
				r.fail("the key was released")
			}
		},
	},
	{
		Name: "a wait that is not below the keep time is refused, except for a rate limit",
		Rule: "client-rules.md §8.1",
		Why:  "A second host would wait until the key is free, and run the job again.",
		run: func(r *run) {
			wait := new(seconds(10))
			for _, f := range []form{formHold, formTry} {
				j := r.newJob(f)
				refused := []request{
					{Wait: wait, Keep: 10},
					{Wait: wait, Keep: 9},
					{Wait: wait, Keep: 10, Shared: true},
					{Wait: wait, Keep: 10, Keys: []string{"a", "b"}},
				}
				accepted := []request{{Wait: wait, Keep: 11}, {Wait: wait, Keep: 5, Limit: new(1)}, {Wait: wait, Keep: 5, Limit: new(2)}}
				for _, q := range refused {
					j.wantRefusal(q)
					j.wantMessage("wait")
					j.wantMessage("keep")
				}
				for _, q := range accepted {
					j = r.newJob(f)
					j.begin(q, 30)
					j.end(stepReturn, done)
				}
			}
		},
	},
	{
		Name: "lead refuses a limit, shared and keep",
		Rule: "client-rules.md §6.4",
		Why:  "There would be several leaders, or the key would be free although the caller has asked to keep it.",
		run: func(r *run) {
			for _, q := range []request{{Limit: new(2)}, {Shared: true}, {Keep: keepTime}} {
				r.newJob(formLead).wantRefusal(q)
			}
		},
	},
	{
		Name: "a keep after an expiry does not release a key that an earlier keep may still lock",
		Rule: "client-rules.md §9.3",
		Why:  "Work that tries its keep again would undo it, and the job would run twice.",
		run: func(r *run) {
			s := sequence{events: []event{keepUnanswered, expiry, keepUnsent}, end: stepReturn}
			r.tolerateStall(func() { r.runSequence(formHold, request{}, s) })
		},
	},
}

// tryBehind begins a job with wait 0, after hold has locked the key k.
func (r *run) tryBehind(hold func(*scripted.Server, string, time.Duration), f form, keys []string) *job {
	j := r.newJob(f)
	hold(j.server.Server, "k", time.Hour)
	j.begin(request{Keys: keys, Wait: new(seconds)}, 30)
	return j
}

// wantRefusal requires that a job with the options of q fails before it sends a request.
func (j *job) wantRefusal(q request) {
	j.begin(q, 30)
	j.queue(request{Step: stepReturn}) // for a client that runs the work
	j.want(notExecuted)
	if n := len(j.server.Frames()); n > 0 {
		j.r.fail("%s: %d requests were sent, want none", j.what, n)
	}
}

// wantKept requires that a keep, and no release, has ended the job's hold of key.
func (j *job) wantKept(key string) {
	if n := len(j.sentOf(stepRelease)); n > 0 {
		j.r.fail("%s: %d releases were sent, want none", j.what, n)
	}
	if len(j.sentOf(stepKeep)) == 0 || j.server.Held(key) == 0 {
		j.r.fail("%s: the key is not kept, want it kept", j.what)
	}
}
