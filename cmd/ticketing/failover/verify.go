package failover

import (
	"fmt"
	"time"

	"ticketing.example/client"
)

// The kinds of violations have the names that `bench run` gives them.
const (
	twoHolders     = "two holders"
	tokenNotRising = "token not rising"
)

// independentServers is the violation that package ping finds.
const independentServers = "independent servers"

// keptViolations is the number of violations of each kind that are stored. All are counted.
const keptViolations = 5

// Violation is a reply that a correct server or cluster cannot have sent.
type Violation struct {
	Kind string `json:"kind"`
	Text string `json:"text"`
}

func (v Violation) Error() string { return v.Kind + ": " + v.Text }

// knowledge is what the clients had received before a request was sent, so the server had done it before it got
// that request.
//
// A grant is judged by this alone, and dated when it is verified, which is after it arrived. So a slow or paused
// process may miss a violation, but never blames a correct server. The deadline of a Hold is early by a margin
// that exceeds the drift between two clocks.
type knowledge struct {
	greatestToken uint64
	hold          *hold // the latest hold of the requested key, or nil
}

// beforeRequest must precede each acquire. keyHolder is nil if a new key is requested.
func (r *Rehearsal) beforeRequest(keyHolder *holder) knowledge {
	r.mu.Lock()
	defer r.mu.Unlock()
	known := knowledge{greatestToken: r.greatestToken}
	if keyHolder != nil {
		known.hold = keyHolder.hold
	}
	return known
}

// verify records the violations of a grant.
func (r *Rehearsal) verify(ticket *client.Ticket, known knowledge) {
	r.mu.Lock()
	defer r.mu.Unlock()
	now := time.Now()
	violated := func(kind, although string) {
		r.result.ViolationCounts[kind]++
		if r.result.ViolationCounts[kind] <= keptViolations {
			text := fmt.Sprintf("key %q was granted at %s with token %d, although %s", ticket.Key(), now.Format(time.TimeOnly), ticket.Token(), although)
			r.result.Violations = append(r.result.Violations, Violation{kind, text})
		}
	}
	if earlier := known.hold; earlier != nil && earlier.state != released && earlier.isValidAt(now) {
		violated(twoHolders, fmt.Sprintf("token %d had it for another %s", earlier.ticket.Token(), secondsText(earlier.deadline.Sub(now).Seconds())))
	}
	if ticket.Token() <= known.greatestToken {
		violated(tokenNotRising, fmt.Sprintf("token %d was received before its request", known.greatestToken))
	}
	r.greatestToken = max(r.greatestToken, ticket.Token())
}
