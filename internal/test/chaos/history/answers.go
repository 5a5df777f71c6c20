package history

import "time"

// Answers checks the replies that are wrong whatever the order of calls. A wait must not time
// out early (protocol §3.6). A token releases only once (§4.1), only the key that it was issued
// for, and not before it was issued.
func Answers(ops []Op) (all []Violation) {
	const check = "answers"
	grants := map[uint64]*Op{}
	for i := range ops {
		if o := &ops[i]; o.Outcome == Granted {
			grants[o.Token] = o
		}
	}
	released := map[uint64]*Op{}
	for i := range ops {
		o := &ops[i]
		switch {
		case o.Outcome == TimedOut && o.Return < o.earliestTimeout():
			all = append(all, newViolation(check, []*Op{o}, "a wait of %v timed out after %v", o.wait(), o.Return.Sub(o.Call)))
		case o.Outcome == Released:
			g := grants[o.Token]
			if g != nil && (g.Key != o.Key || o.Return < g.Call) {
				all = append(all, newViolation(check, []*Op{g, o}, "token %d released what it cannot have held", o.Token))
			}
			if first := released[o.Token]; first != nil {
				all = append(all, newViolation(check, []*Op{first, o}, "token %d released %q twice", o.Token, o.Key))
			}
			released[o.Token] = o
		}
	}
	return all
}

// Durations checks that every call returned in time: an acquire within its wait (5 s for a
// wait of 0), a release within 5 s, an extension within 15 s. Each limit is raised by the client's
// grace period for a reply in flight, and by slack for a busy machine.
func Durations(ops []Op, slack time.Duration) (all []Violation) {
	const (
		unanswered   = 5 * time.Second         // client §2.4, §3.1
		outcomeGrace = 1250 * time.Millisecond // client §2.7
	)
	for i := range ops {
		o := &ops[i]
		limit := unanswered
		if o.Kind == Extend { // an extension may wait for a disk
			limit = 3 * unanswered
		}
		if o.Kind == Acquire && o.Wait > 0 {
			limit = o.wait()
		}
		if took := o.Return.Sub(o.Call); took > limit+outcomeGrace+slack {
			all = append(all, newViolation("patience", []*Op{o}, "a call took %v, and %v was the most it may take", took, limit+outcomeGrace))
		}
	}
	return all
}
