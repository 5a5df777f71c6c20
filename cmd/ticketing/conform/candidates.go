package conform

import (
	"time"

	"ticketing.example/client/scripted"
	"ticketing.example/codec"
)

// candidateCases test a candidate: leader election in the background, whose work is called again and again.
var candidateCases = []Case{
	{
		Name: "a candidate calls its work again after the interval, and holds the key in between",
		Rule: "client-rules.md §11.2",
		Why:  "Otherwise the leader would change with every step.",
		run: func(r *run) {
			for _, interval := range []*seconds{nil, new(seconds(0)), new(seconds(1.5))} {
				c := r.startCandidate(30, interval)
				want := time.Second
				if interval != nil {
					want = interval.duration()
				}
				if next := c.nextStepAfter(stepReturn, want); next.Run != 2 || next.Token != c.token || !next.Held {
					r.fail("call %d has token %s after %s, and held is %v", next.Run, next.Token, c.token, next.Held)
				}
				c.wantLeader(true)
				c.finish()
			}
		},
	},
	{
		Name: "a candidate logs failed work, releases its key, and rests for the interval, at least a second",
		Rule: "client-rules.md §11.3",
		Why:  "A healthy process should take over, and a lasting fault must not cause a busy loop.",
		run: func(r *run) {
			for _, interval := range []seconds{0, 2} {
				c := r.startCandidate(30, &interval)
				c.wantNewTerm(c.nextStepAfter(stepFail, max(interval.duration(), time.Second)))
				c.awaitLog(logFailure)
				c.finish()
			}
			c := r.startCandidate(30, longInterval)
			c.setAnswers(stepRelease, scripted.After(time.Second/2, scripted.Honest()))
			c.queue(request{Step: stepFail})
			c.awaitSent(stepRelease)
			c.wantLeader(false)
			c.awaitFree()
			c.finish()
		},
	},
	{
		Name: "work that releases or keeps its key ends a candidate's term, and is no failure",
		Rule: "client-rules.md §11.3",
		Why:  "The next call would run without the key, or repeat work that is done.",
		run: func(r *run) {
			for _, step := range []request{{Step: stepRelease}, {Step: stepKeep, Keep: 3}} {
				c := r.startCandidate(30, new(seconds(0)))
				c.wantStep(step, done)
				c.wantLeader(false)
				rest := max(time.Second, time.Until(c.startedAt.Add(step.Keep.duration())))
				c.wantNewTerm(c.nextStepAfter(stepReturn, rest))
				c.wantNoLog(logFailure)
				c.finish()
			}
		},
	},
	{
		Name: "a candidate's work is told of a loss, and the next call needs a new grant",
		Rule: "client-rules.md §11.4",
		Why:  "Work that ignores the signal and returns would be called again beside the next leader.",
		run: func(r *run) {
			for _, lastStep := range []string{stepReturn, stepStop} {
				c := r.startCandidate(shortLease, longInterval)
				c.setAnswers(renewal, scripted.Freed(), scripted.Honest())
				c.awaitTold()
				c.awaitLog(logLoss) // while the work still runs
				c.wantNewTerm(c.nextStepAfter(lastStep, 0))
				c.wantNoLog(logFailure)
				c.finish()
			}
		},
	},
	{
		Name: "a candidate that loses its key between two calls campaigns again at once",
		Rule: "client-rules.md §11.2",
		Why:  "There could be no leader for an interval.",
		run: func(r *run) {
			c := r.startCandidate(shortLease, longInterval)
			c.setAnswers(renewal, scripted.Freed(), scripted.Honest())
			c.queue(request{Step: stepReturn})
			c.wantNewTerm(c.step(request{Step: stepLook}))
			c.awaitLog(logLoss)
			c.wantNoLog(logOverrun)
			c.finish()
		},
	},
	{
		Name: "a stopped candidate tells its work, renews the lease until that returns, and releases only its own key",
		Rule: "client-rules.md §11.5",
		Why:  "Another leader would enter while the work runs, or none for a lease.",
		run: func(r *run) {
			c := r.startCandidate(shortLease, new(seconds(0)))
			other := r.lock("other", defaultParams)
			closing := c.close()
			c.awaitTold()
			c.wantRenewals(true)
			if len(closing.ch) > 0 || len(c.ch) > 0 {
				r.fail("the candidate has ended while its work runs")
			}
			c.queue(request{Step: stepReturn})
			closing.want(done)
			if c.server.Held("k") != 0 {
				r.fail("close has returned before the release")
			}
			c.want(done)
			r.release(other).want(released)
		},
	},
	{
		Name: "a candidate's work may stop it",
		Rule: "client-rules.md §11.5",
		Why:  "A stop that blocks would wait for its own caller.",
		run: func(r *run) {
			c := r.startCandidate(30, new(seconds(0)))
			c.wantStep(request{Step: stepCancel}, done)
			c.awaitTold()
			c.queue(request{Step: stepStop})
			c.want(done)
			c.awaitFree()
			c.wantNoLog(logFailure)
			c.wantNoLog(logLoss)
		},
	},
	{
		Name: "a candidate that waits ends at once when it or its client is closed",
		Rule: "client-rules.md §11.5",
		Why:  "The program could not exit, or its abandoned request would block the key.",
		run: func(r *run) {
			for _, startWaiting := range waitingCandidates {
				for _, end := range []func(*candidate){func(c *candidate) { r.cancel(c.call) }, func(*candidate) { r.closeClient() }} {
					c := startWaiting(r)
					end(c)
					c.wantWithin(2*time.Second, done)
					r.until("the candidate has left the queue", func() bool { return c.server.Waiting("k") == 0 })
					if c.token != "" {
						c.awaitFree()
					}
					c.wantNoLog(logElectionError)
				}
			}
		},
	},
	{
		Name: "closing the client tells a candidate's work, and releases the key if that returns",
		Rule: "client-rules.md §11.7",
		Why:  "Otherwise each deployment leaves no leader for a lease.",
		run: func(r *run) {
			c := r.startCandidate(30, new(seconds(0)))
			c.queue(request{Step: stepSleep, Wait: new(seconds(0.3))})
			look := c.queue(request{Step: stepLook})
			c.queue(request{Step: stepReturn})
			r.closeClient()
			if rep := look.want(done); rep.Held || rep.Told == 0 {
				r.failSlow("after the close, held is %v, and told %d", rep.Held, rep.Told)
			}
			c.want(done)
			c.awaitFree()
			c.begin(request{}, 30)
			c.want(notExecuted)
		},
	},
	{
		Name: "a candidate logs an error of the server, and tries again in about a second",
		Rule: "client-rules.md §11.1",
		Why:  "A refusal may be over soon. If it ended every candidate, nobody would lead again.",
		run: func(r *run) {
			c := r.newCandidate()
			c.setAnswers(otherRequests, on(codec.OpAcquire, denied))
			c.begin(request{}, 30)
			r.until("three acquires arrive", func() bool { return r.acquires("k") >= 3 })
			if took := time.Since(c.startedAt); took < time.Second {
				r.fail("three acquires have arrived within %v", took)
			}
			c.awaitLog(logElectionError)
			c.wantLeader(false)
			c.setAnswers(otherRequests)
			c.checkTicket()
			c.finish()
		},
	},
	{
		Name: "a candidate with a wrong argument fails at once",
		Rule: "client-rules.md §11.1",
		Why:  "It would look like a standby for ever.",
		run: func(r *run) {
			c := r.newCandidate()
			for _, q := range []request{{Keys: []string{"two words"}}, {Interval: new(seconds(-1))}, {Name: "two\nlines"}} {
				c.begin(q, 30)
				c.want(notExecuted)
			}
			c.begin(request{}, 251)
			c.want(notExecuted)
			r.wantNothingSent(c.server)
		},
	},
	{
		Name: "a candidate refuses the options that it cannot honour",
		Rule: "client-rules.md §11.1",
		Why:  "With a limit or a shared lock, there would be two leaders.",
		run: func(r *run) {
			c := r.newCandidate()
			for _, q := range []request{{Limit: new(2)}, {Shared: true}, {Keep: 5}, {Wait: new(seconds(0))}, {Wait: new(seconds(30))}, {LongWait: 300}} {
				c.begin(q, 30)
				c.want(notExecuted)
			}
			r.wantNothingSent(c.server)
		},
	},
	{
		Name: "work that outlasts a candidate's lease is logged, even after a stop",
		Rule: "client-rules.md §11.4",
		Why:  "There may be two leaders, and nothing else shows it.",
		run: func(r *run) {
			for _, stopsFirst := range []bool{false, true} {
				c := r.startCandidate(shortLease, longInterval)
				if stopsFirst {
					r.cancel(c.call)
				}
				c.setAnswers(renewal, scripted.Silent())
				c.awaitTold()
				if c.log(logOverrun) != "" && time.Since(c.startedAt) < shortLease.duration() {
					r.fail("the work is logged before its lease has expired")
				}
				c.awaitLog(logOverrun)
				c.finish()
			}
		},
	},
	{
		Name: "work that fails after a loss is logged, and its candidate rests",
		Rule: "client-rules.md §11.3",
		Why:  "Only the cancellation is expected then. A loss must not hide another error.",
		run: func(r *run) {
			c := r.startCandidate(shortLease, new(seconds(2)))
			c.setAnswers(renewal, scripted.Freed(), scripted.Honest())
			c.awaitTold()
			c.wantNewTerm(c.nextStepAfter(stepFail, 2*time.Second))
			c.awaitLog(logFailure)
			c.finish()
		},
	},
	{
		Name: "work that fails after a stop is logged, and its candidate ends",
		Rule: "client-rules.md §11.3",
		Why:  "A stop must not hide an error, and the log must not announce a campaign that never comes.",
		run: func(r *run) {
			c := r.startCandidate(30, longInterval)
			r.cancel(c.call)
			c.awaitTold()
			c.queue(request{Step: stepFail})
			c.want(done)
			c.awaitLog(logFailure)
			c.wantNoLog("campaigning again")
		},
	},
	noticeCase("before MAX_HOLD, a candidate's work has the notice of lead",
		notice{form: formCandidate, lease: 9, maxHold: 10, want: 1}),
	{
		Name: "every end of a term cancels the work's signal, before the candidate releases the key",
		Rule: "client-rules.md §11.3",
		Why:  "If one of two parallel tasks fails, the other would go on beside the next leader.",
		run: func(r *run) {
			c := r.startCandidate(30, longInterval)
			c.setAnswers(stepRelease, scripted.After(time.Second/2, scripted.Honest()))
			c.queue(request{Step: stepFail})
			c.awaitSent(stepRelease)
			c.wantSignalled(true)
			c.finish()
			for _, step := range []request{{Step: stepRelease}, {Step: stepKeep, Keep: keepTime}} {
				c := r.startCandidate(30, longInterval)
				c.wantStep(step, done)
				c.wantSignalled(false) // the rest of this call may need it
				c.queue(request{Step: stepReturn})
				r.until("the work's signal is cancelled", func() bool {
					signalled := c.status().Signalled
					return signalled == nil || *signalled
				})
				c.finish()
			}
		},
	},
	{
		Name: "a stopped candidate that still waits for its work after 5 s logs that",
		Rule: "client-rules.md §11.5",
		Why:  "Work that hangs, or waits for its own candidate, keeps the key, and nothing else shows why.",
		run: func(r *run) {
			c := r.startCandidate(30, longInterval)
			time.Sleep(time.Second) // the time counts from the stop, not from the call
			stoppedAt := time.Now()
			closing := c.close()
			time.Sleep(slowStop - time.Second)
			c.awaitLog(logSlowStop)
			if took := time.Since(stoppedAt); took < slowStop-timerSlack {
				r.fail("the wait is logged after %v, want %v", took, slowStop)
			}
			if c.server.Held("k") == 0 {
				r.fail("the key is released while the work runs")
			}
			c.queue(request{Step: stepReturn})
			closing.want(done)
			c.awaitFree()
		},
	},
}

// waitingCandidates each return a candidate in one of its waits.
var waitingCandidates = []func(*run) *candidate{
	func(r *run) *candidate { // for the key
		c := r.newCandidate()
		c.server.Hold("k", time.Hour)
		c.begin(request{}, 30)
		r.until("the candidate waits", func() bool { return c.server.Waiting("k") == 1 })
		c.wantLeader(false)
		return c
	},
	func(r *run) *candidate { // for a server
		c := r.newCandidate()
		r.open(unreachable)
		c.begin(request{}, 30)
		time.Sleep(200 * time.Millisecond)
		return c
	},
	func(r *run) *candidate { // for the next call
		c := r.startCandidate(30, longInterval)
		c.queue(request{Step: stepReturn})
		time.Sleep(200 * time.Millisecond)
		c.wantLeader(true)
		return c
	},
	func(r *run) *candidate { // for the next campaign
		c := r.startCandidate(30, longInterval)
		c.queue(request{Step: stepFail})
		c.awaitFree()
		return c
	},
}
