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
	Permits  int    // how many permits of a semaphore it has; 0 means 1
	Slots    []int  // its slots, if the caller has asked for any
	Token    uint64
	From, To Instant  // the interval in which the caller could rely on the lock
	Denied   bool     // the caller was told "not held" within that interval
	Told     []string // each answer, for the report
}

func (c *Claim) String() string {
	return fmt.Sprintf("\n    %q limit %d permits %d slots %v token %d from %.3f to %.3f: %s",
		c.Key, c.Limit, max(1, c.Permits), c.Slots, c.Token, seconds(c.From), seconds(c.To), strings.Join(c.Told, "; "))
}

// Claims checks that claims never conflict, that the tokens of each slot rise, and that no holder was told "not held".
// Unlike Intervals, it does not allow for the transit time of replies.
func Claims(claims []*Claim) (all []Violation) {
	type slotOfKey struct {
		key  string
		slot int
	}
	open, lastOfSlot := map[string][]*Claim{}, map[slotOfKey]*Claim{}
	for _, c := range slices.SortedFunc(slices.Values(claims), func(a, b *Claim) int { return cmp.Compare(a.From, b.From) }) {
		if c.Denied {
			all = append(all, newViolation("not held", nil, "a holder was told that it holds nothing:%v", c))
		}
		if c.To <= c.From {
			continue
		}
		for key := range strings.FieldsSeq(c.Key) {
			holders := append(slices.DeleteFunc(open[key], func(h *Claim) bool { return h.To <= c.From }), c)
			open[key] = holders
			permits := 0
			for _, h := range holders {
				permits += max(1, h.Permits)
			}
			if permits > int(c.Limit) || holders[0].Limit != c.Limit {
				all = append(all, newViolation("claims", nil, "%q had conflicting holders: %v", key, holders))
			}
		}
		for _, slot := range c.Slots {
			id := slotOfKey{c.Key, slot}
			if h := lastOfSlot[id]; h != nil && (h.To > c.From || h.Token >= c.Token) {
				all = append(all, newViolation("slots", nil, "slot %d of %q had two holders, or a smaller token than before:%v%v", slot, c.Key, h, c))
			}
			lastOfSlot[id] = c
		}
	}
	return all
}
