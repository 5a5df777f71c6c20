package conform

import "slices"

// This file models a job as the state machine of client-rules.md §9; a test compares the two. "Doubtful" means
// that a request may have been executed, and N is the reply "not held".

// state is the state of a job's ticket, its handle on the lock, between two steps of its work.
type state string

const (
	stateHeld            state = "held"
	stateKept            state = "kept"
	stateDoubtfulKeep    state = "doubtful keep"
	stateReleased        state = "released"
	stateDoubtfulRelease state = "doubtful release"
	stateLost            state = "lost"
	stateSame            state = "" // the transition changes nothing
)

// event is a call of the work together with the server's answer, or something that happens to the work.
type event string

const (
	keepConfirmed     event = "keep: confirmed"
	keepTooLong       event = "keep: above `MAX_HOLD`"
	keepRefused       event = "keep: refused"
	keepNotHeld       event = "keep: `N`"
	keepUnanswered    event = "keep: no answer"
	keepUnsent        event = "keep" // the client refuses it without a request
	releaseConfirmed  event = "release: confirmed"
	releaseResent     event = "release: `N` to a resent copy"
	releaseNotHeld    event = "release: `N`"
	releaseUnanswered event = "release: no answer"
	releaseAgain      event = "release" // after a release or a loss
	renewalNotHeld    event = "renewal: `N`"
	expiry            event = "expiry"
	cancellation      event = "cancel"
)

// transition is a row of the table.
type transition struct {
	from        []state
	events      []event
	result      string // the result of the work's call; empty if the event is not a call
	next        state
	signalsStop bool // the work is told to stop
}

var (
	unreleased = []state{stateHeld, stateKept, stateDoubtfulKeep}
	protected  = []state{stateHeld, stateDoubtfulKeep} // the work relies on its lock
	releasable = append(slices.Clip(unreleased), stateDoubtfulRelease)
	allStates  = append(slices.Clip(releasable), stateReleased, stateLost)
)

var transitions = []transition{
	{unreleased, []event{keepConfirmed}, done, stateKept, false},
	{unreleased, []event{keepTooLong, keepRefused}, notExecuted, stateSame, false},
	{protected, []event{keepUnanswered}, indeterminate, stateDoubtfulKeep, false},
	{[]state{stateKept}, []event{keepUnanswered}, indeterminate, stateSame, false},
	{protected, []event{keepNotHeld}, notHeld, stateLost, true},
	{[]state{stateKept}, []event{keepNotHeld}, notHeld, stateLost, false},
	{[]state{stateDoubtfulRelease, stateReleased, stateLost}, []event{keepUnsent}, notHeld, stateSame, false},
	{releasable, []event{releaseConfirmed, releaseResent}, done, stateReleased, false},
	{releasable, []event{releaseUnanswered}, indeterminate, stateDoubtfulRelease, false},
	{unreleased, []event{releaseNotHeld}, notHeld, stateLost, false},
	{[]state{stateDoubtfulRelease}, []event{releaseNotHeld}, done, stateReleased, false},
	{[]state{stateReleased}, []event{releaseAgain}, done, stateSame, false},
	{[]state{stateLost}, []event{releaseAgain}, notHeld, stateSame, false},
	{[]state{stateHeld}, []event{renewalNotHeld}, "", stateLost, true},
	{protected, []event{expiry}, "", stateLost, true},
	{allStates, []event{cancellation}, "", stateSame, true},
}

// A driver may declare these deviations from the table, which published clients have. §9.8 describes each.
const (
	heldAfterKeep      = "held_after_keep"
	cancelEndsHeld     = "cancel_ends_held"
	stopsByException   = "stops_by_exception"
	noCancel           = "no_cancel"
	firstEndCounts     = "first_end_counts"
	releaseReportsLoss = "release_reports_loss"
	interruptEndsLead  = "interrupt_ends_lead"
)

var knownDifferences = []string{
	heldAfterKeep, cancelEndsHeld, stopsByException, noCancel, firstEndCounts, releaseReportsLoss, interruptEndsLead,
}

type differences []string

func (d differences) has(name string) bool { return slices.Contains(d, name) }

// form is the client API that runs the work: hold, try_hold or lead (leader election).
type form struct {
	call  string
	keeps bool // the call has the keep option
}

var (
	formHold     = form{call: "hold"}
	formHoldKeep = form{call: "hold", keeps: true}
	formLead     = form{call: "lead"}
	formTry      = form{call: "try_hold"}
	formTryKeep  = form{call: "try_hold", keeps: true}

	forms = []form{formHold, formHoldKeep, formLead} // those that play the whole table
)

func (f form) String() string {
	if f.keeps {
		return f.call + " with keep"
	}
	return f.call
}

// Steps of the work. The last three end it.
const (
	stepLook    = "look" // report the ticket's state
	stepKeep    = "keep"
	stepRelease = "release"
	stepClose   = "close" // leave a scope that owns the ticket as a resource
	stepSleep   = "sleep"
	stepHold    = "hold" // start a nested job
	stepReturn  = "return"
	stepFail    = "fail"
	stepStop    = "stop" // end because it was told to stop
)

// Results of a job, besides done and the error classes.
const (
	workFailed     = "failed"
	leaseExpired   = "expired"
	releaseFailed  = "release_failed"
	cancelled      = "cancelled"
	skipped        = "skipped"
	candidateAgain = "a second run" // lead ran the work again; no driver reports this result
)

// model predicts a job's behavior from the table and the driver's declared differences.
type model struct {
	form
	differences
	state state

	stopSignals int // how often the work may have been told to stop
	cancelled   bool
	mayHaveKept bool
	expired     bool // the lease expired by the client's clock, but the server would confirm a release
}

func (m model) possibleEvents() (all []event) {
	for _, t := range transitions {
		if slices.Contains(t.from, m.state) {
			all = append(all, t.events...)
		}
	}
	return slices.DeleteFunc(all, func(e event) bool { return e == cancellation && (m.cancelled || m.has(noCancel)) })
}

// ignoresCalls reports whether the client lets a further keep or release succeed without sending it.
func (m model) ignoresCalls() bool {
	return m.has(firstEndCounts) && (m.state == stateKept || m.state == stateReleased)
}

// after returns the model after an event, and the result of the work's call.
func (m model) after(e event) (model, string) {
	t := transitions[slices.IndexFunc(transitions, func(t transition) bool {
		return slices.Contains(t.from, m.state) && slices.Contains(t.events, e)
	})]
	switch {
	case t.result != "" && m.ignoresCalls():
		return m, done
	case e == releaseAgain && m.expired && !m.has(releaseReportsLoss):
		return m, done
	case t.signalsStop, e == keepNotHeld && m.has(heldAfterKeep):
		m.stopSignals++
	}
	if t.next != stateSame {
		m.state = t.next
	}
	m.cancelled = m.cancelled || e == cancellation
	m.mayHaveKept = m.mayHaveKept || e == keepConfirmed || e == keepUnanswered
	m.expired = m.expired || e == expiry
	return m, t.result
}

// held reports whether the ticket should say that it is held.
func (m model) held() bool {
	if m.cancelled && m.has(cancelEndsHeld) {
		return false
	}
	return m.state == stateHeld || m.has(heldAfterKeep) && slices.Contains(unreleased, m.state)
}

// possibleEndings returns the steps that can end the work. stepStop needs exactly one stop signal, from a cancel
// or a loss. A loss counts only if no keep may have been executed.
func (m model) possibleEndings() []string {
	lost := m.state == stateLost
	stoppedByCancel := m.cancelled && !lost
	stoppedByLoss := !m.cancelled && lost && !m.mayHaveKept
	if m.stopSignals == 1 && (stoppedByCancel || stoppedByLoss) {
		return []string{stepReturn, stepFail, stepStop}
	}
	return []string{stepReturn, stepFail}
}

// mayBeUnfinished reports whether work that returns must not count as done, because it was cancelled (§9.3).
func (m model) mayBeUnfinished() bool {
	if m.has(stopsByException) {
		return false
	}
	return m.keeps && m.cancelled && !m.mayHaveKept
}

// mayOutlastExpiry reports whether the ticket has expired, but a doubtful keep may still lock the key.
func (m model) mayOutlastExpiry() bool { return m.expired && m.mayHaveKept }

// sendsKeep reports whether the client keeps the key for work whose last step is end.
func (m model) sendsKeep(end string) bool {
	finished := end == stepReturn && !m.mayBeUnfinished()
	return m.keeps && finished && slices.Contains(protected, m.state)
}

// finalRequest returns what the client sends when the work has ended: stepKeep, stepRelease or "".
func (m model) finalRequest(end string) string {
	switch {
	case m.sendsKeep(end):
		return stepKeep
	case m.state == stateHeld, m.state == stateDoubtfulRelease:
		return stepRelease
	}
	return ""
}

// outcome returns the result of a job whose last step is end. failed says whether its final request failed.
// The rules are those of §9.3, except for a cancel (§9.1) and the declared differences (§9.8).
func (m model) outcome(end string, failed bool) string {
	lost := m.state == stateLost
	interruptsLead := m.form == formLead && m.has(interruptEndsLead)
	switch {
	case m.form == formLead && m.leadsAgain(end):
		return candidateAgain
	case m.cancelled && (end == stepStop || interruptsLead):
		return cancelled
	case end == stepFail:
		return workFailed
	case m.form == formLead:
		return done
	case m.mayBeUnfinished() && !lost:
		return cancelled
	case lost && !m.has(releaseReportsLoss):
		return leaseExpired
	case lost || failed:
		return releaseFailed
	}
	return done
}

// leadsAgain reports whether lead stands for election again after the step end.
func (m model) leadsAgain(end string) bool {
	if m.cancelled || m.mayHaveKept || m.state != stateLost {
		return false
	}
	return end == stepStop || !m.has(stopsByException)
}
