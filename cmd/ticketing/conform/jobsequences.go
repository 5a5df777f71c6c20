package conform

import (
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"ticketing.example/client/scripted"
	"ticketing.example/codec"
)

// This file generates cases from the state table in jobtable.go. Each case runs the sequences of up to two events
// that start with one given event, and checks the client against the model.

var (
	denied = scripted.Refuse(codec.RefusalDenied)
	// unanswered loses one copy of a request and refuses the next: an indeterminate result without a timeout.
	unanswered = []scripted.Order{scripted.CutAfter(), denied}
)

// workCalls maps each event that is a keep or release by the work to the step and server answers that cause it.
var workCalls = map[event]struct {
	step    string
	keep    seconds
	answers []scripted.Order // nil: the answer does not matter
}{
	keepConfirmed:     {stepKeep, keepTime, []scripted.Order{scripted.Honest()}},
	keepTooLong:       {stepKeep, 2 * 24 * 3600, nil},
	keepRefused:       {stepKeep, keepTime, []scripted.Order{denied}},
	keepNotHeld:       {stepKeep, keepTime, []scripted.Order{scripted.Freed()}},
	keepUnanswered:    {stepKeep, keepTime, unanswered},
	keepUnsent:        {stepKeep, keepTime, nil},
	releaseConfirmed:  {stepRelease, 0, []scripted.Order{scripted.Honest()}},
	releaseResent:     {stepRelease, 0, []scripted.Order{scripted.CutReply(0, scripted.Honest()), scripted.Honest()}},
	releaseNotHeld:    {stepRelease, 0, []scripted.Order{scripted.Freed()}},
	releaseUnanswered: {stepRelease, 0, unanswered},
	releaseAgain:      {stepRelease, 0, nil},
}

// inject causes an event, and checks the client against the table's row.
func (j *job) inject(e event) {
	before := j.model
	next, result := before.after(e)
	j.takeSent()
	switch e {
	case cancellation:
		j.r.cancel(j.call)
	case renewalNotHeld:
		j.loseAtRenewal()
	case expiry:
		j.expire()
	default:
		c := workCalls[e]
		if c.answers != nil {
			j.setAnswers(c.step, c.answers...)
		}
		j.wantStep(request{Step: c.step, Keep: c.keep}, result)
		if c.answers != nil {
			j.setAnswers(c.step)
		}
		if e != keepTooLong {
			j.wantSent(before, c.step, c.answers != nil && !before.ignoresCalls())
		}
	}
	j.model = next
	j.checkTicket()
}

// loseAtRenewal answers a renewal with N (not held), and waits until the client has handled that. If the ticket
// already reports not held, a later inspect's reply proves that the N was read.
func (j *job) loseAtRenewal() {
	var answered atomic.Bool
	note := scripted.Func(func(*scripted.Conn, scripted.Frame) { answered.Store(true) })
	j.setAnswers(renewal, scripted.After(100*time.Millisecond, scripted.Then(scripted.Freed(), note)))
	j.r.until("a renewal is answered", answered.Load)
	if !j.held() {
		j.r.dispatch(request{Do: "inspect", Key: new("k")}, "inspect").want(done)
	}
	j.r.until("the ticket is no longer held", func() bool { return !j.step(request{Step: stepLook}).Held })
}

// expire refuses renewals until the client's ticket must have expired. The server still confirms a release, as if
// its lease lasted a moment longer.
func (j *job) expire() {
	j.setAnswers(renewal, scripted.Refuse(codec.RefusalUnavailable))
	j.setAnswers(stepRelease, scripted.Then(scripted.Hold(scripted.Honest()), scripted.Released()))
	frames := j.server.Frames()
	lease := shortLease.duration()
	lease -= lease / 10 // the work is stopped this much before the lease ends
	time.Sleep(time.Until(frames[len(frames)-1].At.Add(lease)))
	if j.step(request{Step: stepLook}).Held {
		j.r.fail("the ticket is held %v after its last renewal, with a lease of %v", lease, shortLease.duration())
	}
}

// wantSent requires that a request of this kind has arrived if sends is set, and no other keep or release. It
// tolerates the release of a lost lock, unless that has only expired, and may be kept.
func (j *job) wantSent(m model, kind string, sends bool) {
	sent := j.takeSent()
	for _, other := range []string{stepKeep, stepRelease} {
		got, want := slices.Contains(sent, other), sends && other == kind
		releasesLostLock := m.state == stateLost && other == stepRelease && !m.mayOutlastExpiry()
		if got != want && !releasesLostLock {
			j.r.fail("in the state %s, a %s was sent: %v, want %v", m.state, other, got, want)
		}
	}
}

// sequence is up to two events, followed by the step that ends the work.
type sequence struct {
	events []event
	end    string
	final  event // how the job's final keep or release fails; empty if it succeeds
}

func (s sequence) String() string {
	var words []string
	for _, e := range slices.Concat(s.events, []event{event(s.end), s.final}) {
		if e != "" {
			words = append(words, e.String())
		}
	}
	return strings.Join(words, ", then ")
}

func (e event) String() string { return strings.ReplaceAll(string(e), "`", "") }

func (s sequence) waitsForLoss() bool {
	return slices.Contains(s.events, expiry) || slices.Contains(s.events, renewalNotHeld)
}

// isWorthItsTime selects among the sequences of two events. Waiting for a loss takes seconds, so only hold and lead
// do that, and only with one ending. The sequences of one event cover the other forms and endings.
func (s sequence) isWorthItsTime(f form) bool {
	if !s.waitsForLoss() {
		return true
	}
	return s.end == stepReturn && (f == formHold || f == formLead)
}

// canFailAtEnd reports whether final is a failure of the request that the job sends after the step end.
func (m model) canFailAtEnd(final event, end string) bool {
	_, result := m.after(final)
	cause := workCalls[final]
	return result != done && cause.answers != nil && cause.step == m.finalRequest(end)
}

// sequences returns the sequences that start with first. If first is empty, it varies the final request's outcome.
func sequences(m model, first event) (all []sequence) {
	if first == "" {
		for _, end := range m.possibleEndings() {
			all = append(all, sequence{end: end})
			for _, final := range m.possibleEvents() {
				if m.canFailAtEnd(final, end) {
					all = append(all, sequence{end: end, final: final})
				}
			}
		}
		return all
	}
	if !slices.Contains(m.possibleEvents(), first) {
		return nil
	}
	m, _ = m.after(first)
	for _, end := range m.possibleEndings() {
		all = append(all, sequence{events: []event{first}, end: end})
	}
	for _, second := range m.possibleEvents() {
		next, _ := m.after(second)
		for _, end := range next.possibleEndings() {
			s := sequence{events: []event{first, second}, end: end}
			if s.isWorthItsTime(m.form) {
				all = append(all, s)
			}
		}
	}
	return all
}

// kindsOfHold are used round robin, so that each kind meets every row of the table.
var kindsOfHold = []request{{}, {Limit: new(2)}, {Shared: true}, {Keys: []string{"a", "b"}}}

func (r *run) runSequence(f form, kind request, s sequence) {
	j := r.newJob(f)
	// Check renewals during the work, for which one form suffices, and after the job, where they must stop.
	checkRenewalsDuring := f == formHold && s.end == stepReturn && len(s.events) > 0 && !s.waitsForLoss()
	checkRenewalsAfter := f.call == formHold.call && s.end == stepReturn && len(s.events) == 0
	lease := seconds(30)
	if checkRenewalsDuring || checkRenewalsAfter || s.waitsForLoss() {
		lease = shortLease
	}
	j.begin(kind, lease)
	j.checkTicket()
	for _, e := range s.events {
		j.inject(e)
	}
	if checkRenewalsDuring {
		j.wantRenewals(j.state == stateHeld)
	}
	final, result := j.finalRequest(s.end), j.outcome(s.end, s.final != "")
	if s.final != "" {
		j.setAnswers(final, workCalls[s.final].answers...)
	}
	j.takeSent()
	j.end(s.end, result)
	switch {
	case result == candidateAgain: // the lead form has run the work again
	case j.expired && !j.mayOutlastExpiry() && !slices.Contains(s.events, releaseAgain):
		j.r.until("the key is released, so that the next holder need not wait", func() bool {
			return slices.ContainsFunc(j.server.Frames(), func(f scripted.Frame) bool { return kindOf(f) == stepRelease })
		})
	default:
		j.wantSent(j.model, final, true)
	}
	if checkRenewalsAfter {
		j.wantRenewals(false)
	}
}

// tableCases has one case for each form and first event.
func tableCases() (all []Case) {
	for _, f := range forms {
		start := model{form: f, state: stateHeld}
		for _, first := range append([]event{""}, start.possibleEvents()...) {
			name := fmt.Sprintf("%v ends by the table after %q", f, first)
			if first == "" {
				name = fmt.Sprintf("%v ends by the table, whatever the server answers at its end", f)
			}
			all = append(all, Case{
				Name: name,
				Rule: "client-rules.md §9",
				Why:  "Work would run unprotected or twice, or its caller would get a result that is not true.",
				run:  func(r *run) { r.runSequences(start, first) },
			})
		}
	}
	return all
}

// runSequences first asks the client under test for its declared deviations from the table.
func (r *run) runSequences(m model, first event) {
	m.differences = r.openJobs(request{Addresses: []string{unreachable}})
	for i, s := range sequences(m, first) {
		var kind request
		if m.call == formHold.call {
			// Most sequences come in pairs, which end with return and with fail. Both get the same kind.
			kind = kindsOfHold[i/2%len(kindsOfHold)]
		} else {
			kind.Keys = []string{m.call} // a driver can tell its warnings from those of earlier cases
		}
		r.clearTranscript() // a failure shows this sequence alone
		r.servers = nil
		if err := r.catch(func(*run) { r.tolerateStall(func() { r.runSequence(m.form, kind, s) }) }); err != nil {
			r.fail("%v: %w", s, err)
		}
	}
}
