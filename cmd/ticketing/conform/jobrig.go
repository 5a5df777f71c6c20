package conform

import (
	"slices"
	"strings"
	"sync"
	"time"

	"ticketing.example/client/scripted"
	"ticketing.example/codec"
)

const (
	// shortLease is for jobs whose renewals or expiry a case waits for.
	shortLease seconds = 3
	keepTime   seconds = 600 // for the keep option: how long the key stays locked, even after the work
)

// Kinds of requests, besides stepKeep and stepRelease.
const (
	renewal       = "renewal" // extends the lease during the work
	otherRequests = ""        // such as acquires and probes
)

// kindOf returns stepKeep, stepRelease, renewal or otherRequests.
func kindOf(f scripted.Frame) string {
	switch {
	case f.ID == 0: // a probe: a release of token 0
		return otherRequests
	case f.Op == codec.OpRelease:
		return stepRelease
	case f.Op == codec.OpExtend && f.Renew:
		return renewal
	case f.Op == codec.OpExtend:
		return stepKeep
	}
	return otherRequests
}

// openJobs opens a client, and skips the case unless the driver supports jobs. It returns the driver's
// declared deviations from the model.
func (r *run) openJobs(q request) differences { return r.openFor(formHold, q) }

// openFor is openJobs, and also skips the case if f is a form that the driver lacks.
func (r *run) openFor(f form, q request) differences {
	rep := r.openReporting(q)
	r.skipUnless(rep.Jobs, "jobs")
	if f == formCandidate {
		r.skipUnless(rep.Candidates, "candidates")
	}
	for _, name := range rep.Differences {
		if !slices.Contains(knownDifferences, name) {
			r.fail("the driver declares the difference %q, must be one of %s", name, strings.Join(knownDifferences, ", "))
		}
	}
	return rep.Differences
}

// job is work that the client runs under a lock. The case sends the work one step at a time (keep, release,
// return...), scripts the server's answers, and compares what happens with the model in jobtable.go. Each job
// has its own client and server.
type job struct {
	*call
	model
	server *server
	token  string
	seen   int // how many frames takeSent has consumed

	mu      sync.Mutex
	answers map[string][]scripted.Order // keyed by request kind; the last order repeats
}

// newJob opens the client, and a server with level 2 of the protocol extensions. f selects the client's API.
func (r *run) newJob(f form) *job {
	j := r.jobOn(r.server(), f)
	j.server.Otherwise(scripted.Choose(j.nextAnswer))
	j.differences = r.openFor(f, request{Addresses: []string{j.server.addr}})
	return j
}

// jobOn returns a job that has not begun. Unlike newJob, it opens no client, and does not script the server.
func (r *run) jobOn(s *server, f form) *job {
	return &job{
		call:    &call{r: r},
		model:   model{form: f, state: stateHeld},
		server:  s,
		answers: map[string][]scripted.Order{},
	}
}

// startJob returns a job under the key k whose work has begun.
func (r *run) startJob(f form, lease seconds) *job {
	j := r.newJob(f)
	j.begin(request{}, lease)
	j.checkTicket()
	return j
}

// begin starts the job, by default on the key k with a wait of 30 s.
func (j *job) begin(q request, lease seconds) {
	q.Do = "job"
	q.Form = j.form.call
	q.Lease = &lease
	if q.Keys == nil {
		q.Keys = []string{"k"}
	}
	if q.Wait == nil && j.form != formCandidate {
		q.Wait = new(seconds(30))
	}
	if j.keeps {
		q.Keep = keepTime
	}
	j.call = j.r.dispatch(q, j.form.String())
}

// setAnswers scripts the answers to one kind of request. Without orders, the server acts normally.
func (j *job) setAnswers(kind string, orders ...scripted.Order) {
	j.mu.Lock()
	defer j.mu.Unlock()
	j.answers[kind] = orders
}

func (j *job) nextAnswer(f scripted.Frame) scripted.Order {
	j.mu.Lock()
	defer j.mu.Unlock()
	orders := j.answers[kindOf(f)]
	if len(orders) == 0 {
		return scripted.Honest()
	}
	if len(orders) > 1 {
		j.answers[kindOf(f)] = orders[1:]
	}
	return orders[0]
}

// takeSent returns the kinds of the requests that have arrived since it was last called.
func (j *job) takeSent() (kinds []string) {
	frames := j.server.Frames()
	for _, f := range frames[j.seen:] {
		kinds = append(kinds, kindOf(f))
	}
	j.seen = len(frames)
	return kinds
}

func (j *job) awaitSent(kind string) {
	j.r.until("a "+kind+" arrives", func() bool { return slices.Contains(j.takeSent(), kind) })
}

// queue sends the work a step, without waiting for its report.
func (j *job) queue(q request) *call {
	q.Do, q.Call = "step", j.id
	return j.r.dispatch(q, "the work's "+q.Step)
}

// await waits for the report of a step. It returns false if the job has ended instead.
func (j *job) await(step *call) (report, bool) {
	select {
	case rep := <-step.ch:
		return rep, true
	case j.rep = <-j.ch:
		j.done = true
	case <-j.r.exited:
		j.r.fail("%s: the driver exited without a report", step.what)
	case <-time.After(2 * defaultTimeout):
		j.r.failSlow("%s: no report after %v", step.what, 2*defaultTimeout)
	}
	return report{}, false
}

func (j *job) step(q request) report {
	rep, ok := j.await(j.queue(q))
	if !ok {
		j.r.fail("%s has ended with %q (%s) while its work should run", j.what, j.rep.Result, j.rep.Message)
	}
	if rep.Reason == notHeld {
		rep.Result = notHeld
	}
	return rep
}

func (j *job) wantStep(q request, result string) {
	if rep := j.step(q); rep.Result != result {
		j.r.fail("the work's %s reports %q (%s), want %s", q.Step, rep.Result, rep.Message, result)
	}
}

// checkTicket compares the work's view of its lock with the model, and records the token. It waits for a stop
// signal that is due.
func (j *job) checkTicket() {
	rep := j.step(request{Step: stepLook})
	if j.stopSignals > 0 && rep.Told == 0 {
		j.r.until("the work is told to stop", func() bool { return j.step(request{Step: stepLook}).Told > 0 })
		rep = j.step(request{Step: stepLook})
	}
	j.token = rep.Token
	if rep.Told > j.stopSignals {
		j.r.fail("the work was told to stop %d times, want %d", rep.Told, j.stopSignals)
	}
	if rep.Held != j.held() {
		j.r.fail("held is %v in the state %s", rep.Held, j.state)
	}
}

// end finishes the work with lastStep, and requires this result of the job. If a further step is answered, the
// client has run the work again, which needs a new lock.
func (j *job) end(lastStep, result string) {
	j.queue(request{Step: lastStep})
	rep, again := j.await(j.queue(request{Step: stepLook}))
	got := j.rep.Result
	if again {
		got = candidateAgain
	}
	if got != result {
		j.r.fail("%s ends with %q (%s), want %s", j.what, got, j.rep.Message, result)
	}
	if again {
		if rep.Run != 2 || rep.Token == j.token || !rep.Held || rep.Told > 0 {
			j.r.fail("run %d has token %s after %s; held is %v, and told %d", rep.Run, rep.Token, j.token, rep.Held, rep.Told)
		}
		j.end(stepReturn, done)
	}
}

// wantRenewals checks whether renewals of a short lease continue.
func (j *job) wantRenewals(continues bool) {
	j.takeSent() // earlier renewals do not count
	if continues {
		j.awaitSent(renewal)
		return
	}
	time.Sleep(shortLease.duration() * 4 / 10) // a renewal is due after a third
	if slices.Contains(j.takeSent(), renewal) {
		j.r.fail("the lease is still renewed")
	}
}

// tolerateStall runs f. A failure after half of shortLease is retryable: a stall may have expired the lease.
func (r *run) tolerateStall(f func()) {
	begun := time.Now()
	err := r.catch(func(*run) { f() })
	if _, isSkip := err.(unsupportedError); err != nil && !isSkip && time.Since(begun) > shortLease.duration()/2 {
		r.failSlow("%v", err)
	} else if err != nil {
		panic(failure{err})
	}
}

func (s seconds) duration() time.Duration { return time.Duration(s * seconds(time.Second)) }
