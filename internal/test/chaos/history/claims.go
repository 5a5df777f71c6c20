package history

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
)

// Claim is a hold as a library or the HTTP API reported it to the caller.
type Claim struct {
	Key      string // a set has spaces between its keys
	Limit    uint16 // the holder limit, as in the protocol
	Slot     bool   // the caller has asked for a slot
	Token    uint64
	From, To Instant  // the interval in which the caller could rely on the lock
	Denied   bool     // the caller was told "not held" within that interval
	Told     []string // each answer, for the report
}

func (c *Claim) String() string {
	return fmt.Sprintf("\n    %q limit %d token %d from %.3f to %.3f: %s", c.Key, c.Limit, c.Token, seconds(c.From), seconds(c.To), strings.Join(c.Told, "; "))
}

// Claims checks that claims never conflict, and that no holder was told "not held". Unlike
// Intervals, it does not allow for the transit time of replies.
func Claims(claims []*Claim) (all []Violation) {
	open := map[string][]*Claim{}
	for _, c := range slices.SortedFunc(slices.Values(claims), func(a, b *Claim) int { return cmp.Compare(a.From, b.From) }) {
		if c.Denied {
			all = append(all, newViolation("not held", nil, "a holder was told that it holds nothing:%v", c))
		}
		if c.To <= c.From {
			continue
		}
		for key := range strings.FieldsSeq(c.Key) {
			holders := append(slices.DeleteFunc(open[key], func(h *Claim) bool { return h.To <= c.From }), c)
			if open[key] = holders; len(holders) > int(c.Limit) || holders[0].Limit != c.Limit {
				all = append(all, newViolation("claims", nil, "%q had conflicting holders: %v", key, holders))
			}
			sharesSlot := func(h *Claim) bool { return h != c && h.Slot && isSameSlot(h.Token, c.Token, c.Limit) }
			if c.Slot && slices.ContainsFunc(holders, sharesSlot) {
				all = append(all, newViolation("slots", nil, "a slot of %q had two holders: %v", key, holders))
			}
		}
	}
	return all
}
