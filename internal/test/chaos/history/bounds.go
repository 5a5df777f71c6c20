package history

import (
	"slices"
	"time"
)

// Bounds holds, for each grant, the narrowest interval in which the server can have decided it.
//
// A grant was decided between its request and its reply. Tokens are issued in the order of
// decisions, over all keys. So a grant was also decided after the request of every grant with
// a smaller token, and before the reply of every grant with a greater one. [Tokens] reports
// a server that issues tokens in another order, so users of Bounds may rely on this.
//
// A lease expires no earlier than its length after the decision. It has no latest expiry:
// the lease starts when the grant is durable, and may restart under a new leader.
type Bounds struct {
	grants   map[uint64]span    // keyed by token
	extended map[uint64]Instant // each token's earliest expiry after its extensions
}

// A span is the interval in which a grant was decided.
type span struct{ first, last Instant }

// NewBounds computes the bounds of every grant in ops.
func NewBounds(ops []Op) Bounds {
	grants := grantsByToken(ops)
	b := Bounds{grants: make(map[uint64]span, len(grants)), extended: map[uint64]Instant{}}
	for i := range ops {
		if o := &ops[i]; o.Outcome == Extended {
			b.extended[o.Token] = max(b.extended[o.Token], o.Call.Add(o.lease()))
		}
	}
	asked := Instant(0)
	for _, o := range grants {
		asked = max(asked, o.Call)
		b.grants[o.Token] = span{first: asked}
	}
	answered := Never
	for _, o := range slices.Backward(grants) {
		answered = min(answered, o.Return)
		s := span{b.grants[o.Token].first, answered}
		if s.first > s.last { // tokens out of order: only the call itself counts
			s = span{o.Call, o.Return}
		}
		b.grants[o.Token] = s
	}
	return b
}

// decided returns the bounds of a grant.
func (b Bounds) decided(o *Op) span { return b.grants[o.Token] }

// earliestEnd returns the earliest instant at which the grant's lease can have expired.
func (b Bounds) earliestEnd(o *Op) Instant {
	return max(b.grants[o.Token].first.Add(o.lease()), b.extended[o.Token])
}

// grantsByToken returns the grants in order of tokens.
func grantsByToken(ops []Op) []*Op {
	var grants []*Op
	for i := range ops {
		if ops[i].Outcome == Granted {
			grants = append(grants, &ops[i])
		}
	}
	slices.SortStableFunc(grants, func(a, b *Op) int {
		switch {
		case a.Token < b.Token:
			return -1
		case a.Token > b.Token:
			return 1
		}
		return byCall(a, b)
	})
	return grants
}

// Lateness returns the most by which a client's expiry time exceeded the latest possible decision
// plus the lease. The cause is the reply's transit time, which no server can remove.
func Lateness(ops []Op) (most time.Duration) {
	b := NewBounds(ops)
	for i := range ops {
		if o := &ops[i]; o.Outcome == Granted {
			most = max(most, o.Ends.Sub(b.decided(o).last.Add(o.lease())))
		}
	}
	return most
}
