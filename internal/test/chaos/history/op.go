package history

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"
)

// Instant is nanoseconds on the one monotonic clock of the run.
type Instant int64

// Never is later than every instant of a run.
const Never Instant = 1<<63 - 1

// Sub returns t-u.
func (t Instant) Sub(u Instant) time.Duration { return time.Duration(t - u) }

// Add returns t+d.
func (t Instant) Add(d time.Duration) Instant { return t + Instant(d) }

// Kind is the type of a request.
type Kind uint8

// The kinds of request.
const (
	Acquire Kind = iota + 1
	Release
	Extend // extends by Op.Lease, which must not shorten the lease
)

// Outcome is what a client was told.
type Outcome uint8

// The outcomes, in groups: of an acquire, of a release, of any request, of an extension.
const (
	Granted Outcome = iota + 1
	TimedOut
	Busy

	Released
	NotHeld

	NotExecuted   // the request certainly had no effect
	Indeterminate // the request may take effect at any time after the call

	Extended
)

var outcomes = [...]string{
	Granted: "granted", TimedOut: "timeout", Busy: "busy", Released: "released", NotHeld: "not_held",
	NotExecuted: "not_executed", Indeterminate: "indeterminate", Extended: "extended",
}

func (o Outcome) String() string {
	if int(o) < len(outcomes) && outcomes[o] != "" {
		return outcomes[o]
	}
	return fmt.Sprintf("outcome %d", uint8(o))
}

// Op is one call of a client.
type Op struct {
	Worker   int
	Kind     Kind
	Key      string // a set has spaces between its keys
	Limit    uint16 // an acquire's holder limit, as in the protocol; 0 means exclusive
	Permits  int    // how many permits of a semaphore an acquire asks for; 0 means 1
	Slot     bool   // the acquire asks for slots
	Slots    []int  // the slots that it was granted
	Place    int    // an acquire's position in a pipelined write, from 1; 0 if sent alone
	Token    uint64 // the token granted, released or extended; otherwise 0
	Wait     uint8  // seconds
	Lease    uint8  // seconds
	Outcome  Outcome
	Call     Instant // read just before the call
	Return   Instant // read just after the call
	Ends     Instant // when a granted lease expires, in the client's view
	Deadline Instant // when an acquire's context expires; 0 means never
	Retried  bool    // the release was resent, so NotHeld may mean that an earlier copy succeeded
	Error    string
}

func (o *Op) lease() time.Duration { return time.Duration(o.Lease) * time.Second }

// earliestTimeout returns when a wait may time out. The client shortens it to the deadline of its context.
func (o *Op) earliestTimeout() Instant {
	end := o.Call.Add(o.wait())
	if o.Deadline == 0 {
		return end
	}
	return max(o.Call, min(end, o.Deadline))
}

func (o *Op) wait() time.Duration { return time.Duration(o.Wait) * time.Second }

// String is one line of a report.
func (o *Op) String() string {
	var b strings.Builder
	fmt.Fprintf(&b, "%11.6f .. %11.6f  worker %-3d ", seconds(o.Call), seconds(o.Return), o.Worker)
	if o.Kind == Acquire {
		fmt.Fprintf(&b, "acquire %q wait %d lease %d: %v", o.Key, o.Wait, o.Lease, o.Outcome)
		if o.Limit > 1 {
			fmt.Fprintf(&b, " limit %d", o.Limit)
		}
		if o.Permits > 1 {
			fmt.Fprintf(&b, " permits %d", o.Permits)
		}
		if o.Slot {
			fmt.Fprintf(&b, " slots %v", o.Slots)
		}
		if o.Outcome == Granted {
			fmt.Fprintf(&b, " token %d until %.6f", o.Token, seconds(o.Ends))
		}
	} else {
		fmt.Fprintf(&b, "%s %q token %d: %v", map[Kind]string{Release: "release", Extend: "extend"}[o.Kind], o.Key, o.Token, o.Outcome)
		if o.Retried {
			b.WriteString(" (sent more than once)")
		}
	}
	if o.Error != "" {
		fmt.Fprintf(&b, "  [%s]", o.Error)
	}
	return b.String()
}

func seconds(t Instant) float64 { return time.Duration(t).Seconds() }

// byCall sorts by the instant of the call.
func byCall(a, b *Op) int { return cmp.Compare(a.Call, b.Call) }

// ByKey groups a history by key, each group sorted by call time, and returns the sorted
// keys. A call on a set is in the group of each of its keys.
func ByKey(ops []Op) (keys []string, parts map[string][]*Op) {
	parts = map[string][]*Op{}
	for i := range ops {
		o := &ops[i]
		for key := range strings.FieldsSeq(o.Key) {
			if parts[key] == nil {
				keys = append(keys, key)
			}
			parts[key] = append(parts[key], o)
		}
	}
	for _, part := range parts {
		slices.SortStableFunc(part, byCall)
	}
	slices.Sort(keys)
	return keys, parts
}

// Violation is a broken guarantee, with the calls that show it.
type Violation struct {
	Check  string // the checker's name
	What   string // one sentence
	Window []Op   // the fewest calls that show the violation, by call time
}

// String returns the description, and one line for each call.
func (v *Violation) String() string {
	var b strings.Builder
	fmt.Fprintf(&b, "%s: %s\n", v.Check, v.What)
	for i := range v.Window {
		fmt.Fprintf(&b, "    %v\n", &v.Window[i])
	}
	return b.String()
}

func newViolation(check string, window []*Op, format string, args ...any) Violation {
	v := Violation{Check: check, What: fmt.Sprintf(format, args...)}
	for _, o := range window {
		v.Window = append(v.Window, *o)
	}
	slices.SortStableFunc(v.Window, func(a, b Op) int { return byCall(&a, &b) })
	return v
}

// Check runs the checkers that need nothing but the calls.
func Check(ops []Op) []Violation {
	b := NewBounds(ops)
	return slices.Concat(Tokens(ops), Answers(ops), Order(ops), Intervals(ops, b), Keys(ops, b))
}
