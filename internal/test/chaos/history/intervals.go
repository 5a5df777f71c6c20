package history

import "slices"

// Intervals checks mutual exclusion. A client holds a key from the grant's reply until it
// sends the release, or until the lease may have expired. Holds of one key must not overlap,
// unless they have the same limit and their permits stay within it. Two of them must not have one slot,
// and the tokens of each slot must rise.
//
// A client counts its lease from the reply, so it overestimates the lease by the reply's
// transit time. [Lateness] measures that excess, which only a fencing token covers. It is no
// fault of the server, and is cut off here.
func Intervals(ops []Op, b Bounds) (all []Violation) {
	keys, parts := ByKey(ops)
	for _, key := range keys {
		all = append(all, overlaps(parts[key], b)...)
	}
	return all
}

// overlaps returns the conflicting holds among the calls on one key.
func overlaps(ops []*Op, b Bounds) (all []Violation) {
	type hold struct {
		grant, release *Op // release may be nil
		from, to       Instant
	}
	var holds []hold
	releases := firstReleases(ops)
	for _, o := range ops {
		if o.Outcome != Granted {
			continue
		}
		h := hold{grant: o, from: o.Return, to: min(max(o.Ends, b.extended[o.Token]), b.earliestEnd(o))}
		if r := releases[o.Token]; r != nil && r.Call < h.to {
			h.release, h.to = r, r.Call
		}
		if h.from < h.to {
			holds = append(holds, h)
		}
	}
	slices.SortStableFunc(holds, func(a, b hold) int { return int(min(1, max(-1, a.from-b.from))) })
	var open []hold
	lastOfSlot := map[int]hold{}
	for _, c := range holds {
		open = append(slices.DeleteFunc(open, func(h hold) bool { return h.to <= c.from }), c)
		for _, slot := range c.grant.Slots {
			h, wasHeld := lastOfSlot[slot]
			if wasHeld && (h.to > c.from || h.grant.Token >= c.grant.Token) {
				all = append(all, newViolation("slots", []*Op{h.grant, c.grant}, "slot %d of %q had two holders, or a smaller token than before, at %.6f",
					slot, c.grant.Key, seconds(c.from)))
			}
			lastOfSlot[slot] = c
		}
		permits := 0
		for _, h := range open {
			permits += max(1, h.grant.Permits)
		}
		a := open[0]
		if len(open) == 1 || a.grant.Limit == c.grant.Limit && permits <= int(c.grant.Limit) {
			continue
		}
		window := []*Op{a.grant, c.grant}
		for _, r := range []*Op{releases[a.grant.Token], releases[c.grant.Token]} {
			if r != nil {
				window = append(window, r)
			}
		}
		all = append(all, newViolation("intervals", window, "%q was held under tokens %d and %d at once, from %.6f to %.6f",
			c.grant.Key, a.grant.Token, c.grant.Token, seconds(c.from), seconds(min(a.to, c.to))))
	}
	return all
}

// firstReleases returns each token's earliest release that may have been executed.
func firstReleases(ops []*Op) map[uint64]*Op {
	first := map[uint64]*Op{}
	for _, o := range ops {
		if o.Kind == Release && o.Outcome != NotExecuted && first[o.Token] == nil {
			first[o.Token] = o
		}
	}
	return first
}
