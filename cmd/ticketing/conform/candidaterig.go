package conform

import (
	"slices"
	"strings"
	"time"
)

// stepCancel has the work stop its own candidate.
const stepCancel = "cancel"

// Each of these is part of one message of a candidate.
const (
	logElectionError = "cannot get its key"
	logFailure       = "has failed"
	logLoss          = "lost"
	logOverrun       = "still runs"
	logSlowStop      = "still waits"
)

// slowStop is how long a stopped candidate waits for its work before it logs that.
const slowStop = 5 * time.Second

var (
	formCandidate = form{call: "candidate"}
	longInterval  = new(seconds(600)) // no case lasts that long
)

// candidate is a job whose call reports when the candidate has ended. Its key is k.
type candidate struct{ *job }

func (r *run) newCandidate() *candidate { return &candidate{r.newJob(formCandidate)} }

// startCandidate returns a candidate whose work has begun. A nil interval means the default.
func (r *run) startCandidate(lease seconds, interval *seconds) *candidate {
	c := r.newCandidate()
	c.begin(request{Interval: interval}, lease)
	c.checkTicket()
	return c
}

// nextStepAfter ends the work's call with lastStep, and looks at the next call, which must begin after delay.
func (c *candidate) nextStepAfter(lastStep string, delay time.Duration) report {
	begun := time.Now()
	c.queue(request{Step: lastStep})
	next := c.step(request{Step: stepLook})
	switch took := time.Since(begun); {
	case took < delay-timerSlack:
		c.r.fail("the work was called again after %v, want %v", took, delay)
	case took > delay+time.Second+noticeTolerance: // a kept key is free up to a second late
		c.r.failSlow("the work was called again after %v, want %v", took, delay)
	}
	return next
}

// timerSlack allows for a timer that counts from a slightly stale clock.
const timerSlack = 20 * time.Millisecond

func (c *candidate) wantNewTerm(look report) {
	if look.Token == c.token || !look.Held {
		c.r.fail("the next call has token %s after %s, and held is %v", look.Token, c.token, look.Held)
	}
}

// awaitTold waits until the work is told to stop. From then on, it must not seem to lead.
func (c *candidate) awaitTold() {
	c.r.until("the work is told to stop", func() bool {
		time.Sleep(20 * time.Millisecond)
		return c.step(request{Step: stepLook}).Told > 0
	})
	if c.step(request{Step: stepLook}).Held {
		c.r.fail("the work was told to stop, and its ticket is held")
	}
	c.wantLeader(false)
}

func (c *candidate) awaitFree() {
	c.r.until("the key is released", func() bool { return c.server.Held("k") == 0 })
}

func (c *candidate) status() report {
	return c.r.dispatch(request{Do: "status", Call: c.id}, "status").want(done)
}

func (c *candidate) wantLeader(leads bool) {
	if got := c.status().Held; got != leads {
		c.r.fail("the candidate says that it leads: %v, want %v", got, leads)
	}
}

// wantSignalled checks the context or signal that the work's latest call got, if the client has one.
func (c *candidate) wantSignalled(signalled bool) {
	if got := c.status().Signalled; got != nil && *got != signalled {
		c.r.fail("the work's signal is cancelled: %v, want %v", *got, signalled)
	}
}

// log returns the first message that contains text and names the candidate's key, or "". A driver's log can be that of its
// whole process, so it may have a late message on another key of an earlier case.
func (c *candidate) log(text string) string {
	for _, message := range c.status().Log {
		words := strings.FieldsFunc(message, func(r rune) bool { return r < 'a' || r > 'z' })
		if strings.Contains(message, text) && slices.Contains(words, "k") {
			return message
		}
	}
	return ""
}

func (c *candidate) awaitLog(text string) {
	c.r.until("the log has "+text+", and names the key", func() bool {
		time.Sleep(20 * time.Millisecond)
		return c.log(text) != ""
	})
}

func (c *candidate) wantNoLog(text string) {
	if message := c.log(text); message != "" {
		c.r.fail("the log has: %s", message)
	}
}

func (c *candidate) close() *call {
	return c.r.dispatch(request{Do: "close_candidate", Call: c.id}, "the candidate's close")
}

// finish stops the candidate, and lets its work return.
func (c *candidate) finish() {
	c.r.cancel(c.call)
	c.queue(request{Step: stepReturn})
	c.want(done)
}
