package conform

import (
	"regexp"
	"time"
)

// raiseCases test a job during which the operator raises MAX_HOLD, and restarts the server.
var raiseCases = []Case{
	{
		Name: "a job that ends at a MAX_HOLD that was raised meanwhile names the old limit",
		Rule: "client-rules.md §9.4",
		Why:  "The operator has just raised the limit, and would look for a network fault, or doubt the new setting.",
		run: func(r *run) {
			j := r.newJob(formHold)
			j.server.MaxHold(oldMaxHold)
			r.tolerateStall(func() {
				j.begin(request{}, shortLease)
				j.checkTicket()
				j.awaitSent(renewal)
				j.raiseMaxHold()
				if j.outlastsOldMaxHold() { // a client may follow the raise
					j.end(stepReturn, done)
					return
				}
				j.awaitLoss("MAX_HOLD")
				j.wantMessage("later jobs")
				if !oldMaxHoldText.MatchString(j.rep.Message) {
					r.fail("%s: the message %q does not name the old limit of %v", j.what, j.rep.Message, oldMaxHold)
				}
			})
		},
	},
}

// oldMaxHold leaves time for several renewals of shortLease after the raise.
const oldMaxHold = 7 * time.Second

var oldMaxHoldText = regexp.MustCompile(`\b7 ?s\b`)

// raiseMaxHold acts like a restart with a higher limit. The server keeps its locks.
func (j *job) raiseMaxHold() {
	j.server.MaxHold(time.Hour)
	j.server.cutAll()
}

// outlastsOldMaxHold waits until the work is told to stop, or has run for a whole lease beyond the old limit.
func (j *job) outlastsOldMaxHold() bool {
	for time.Since(j.startedAt) < oldMaxHold+shortLease.duration() {
		if j.step(request{Step: stepLook}).Told > 0 {
			return false
		}
		time.Sleep(50 * time.Millisecond)
	}
	return true
}
