package history

import "strings"

// isPlain reports whether the model of [Keys] covers the call: one key, exclusive, no extension.
func (o *Op) isPlain() bool { return o.Kind != Extend && o.Limit <= 1 && !strings.Contains(o.Key, " ") }

// lostHolds is the weaker check for keys that the model does not cover: a hold's first
// release must not get NotHeld before the lease can have expired.
func lostHolds(ops []*Op, b Bounds) (all []Violation) {
	releases := firstReleases(ops)
	for _, o := range ops {
		if r := releases[o.Token]; o.Outcome == Granted && r != nil && r.Key == o.Key && r.Outcome == NotHeld && !r.Retried && r.Return < b.earliestEnd(o) {
			all = append(all, newViolation("keys", []*Op{o, r}, "token %d lost %q, or a part of it, during its lease", o.Token, o.Key))
		}
	}
	return all
}

// Order checks FIFO where the order of arrival is certain: acquires with the same first key,
// sent in one write, get rising tokens.
func Order(ops []Op) (all []Violation) {
	last := map[[2]int64]*Op{} // keyed by worker and call time
	for _, o := range grantsByToken(ops) {
		if o.Place == 0 {
			continue
		}
		write := [2]int64{int64(o.Worker), int64(o.Call)}
		if other := last[write]; other != nil && other.Place > o.Place {
			all = append(all, newViolation("order", []*Op{o, other}, "token %d overtook token %d", other.Token, o.Token))
		}
		last[write] = o
	}
	return all
}
