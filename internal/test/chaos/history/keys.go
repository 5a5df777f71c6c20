package history

import (
	"cmp"
	"math"
	"slices"
	"time"

	"github.com/anishathalye/porcupine"
)

const (
	// checkTimeout limits one linearizability check.
	checkTimeout = 30 * time.Second
	// maxNarrowed is the number of violations whose shortest window is searched for, which is slow.
	maxNarrowed = 5
)

// Keys checks that the history of each key is linearizable (protocol §3, §4, §10).
// In the model, a key is free or held by one token. A grant needs the key free, Released
// needs that token to hold it, NotHeld needs that token not to, and a timeout needs it held.
//
// An event that no client saw is an optional step, which may happen at any time after it
// became possible: a lease's expiry, from the earliest instant that Bounds allows, and an
// unanswered release, from its call. An unanswered acquire may have been granted, so it
// explains any later timeout.
func Keys(ops []Op, b Bounds) (all []Violation) {
	keys, parts := ByKey(ops)
	for _, key := range keys {
		part := parts[key]
		if slices.ContainsFunc(part, func(o *Op) bool { return !o.isPlain() }) {
			all = append(all, lostHolds(part, b)...)
			continue
		}
		switch linearize(part, b, 0, Never, free) {
		case porcupine.Illegal:
			if len(all) >= maxNarrowed {
				all = append(all, newViolation("keys", nil, "the history of %q is not linearizable", key))
				continue
			}
			window := narrow(part, b)
			all = append(all, newViolation("keys", window, "the history of %q is not linearizable (%d calls show it)",
				key, len(window)))
		case porcupine.Unknown:
			all = append(all, newViolation("keys", nil, "the linearizability check of %q timed out after %v", key, checkTimeout))
		}
	}
	return all
}

// narrow finds, by binary search, a shortest time window that is not linearizable, and returns its calls.
func narrow(ops []*Op, b Bounds) (window []*Op) {
	var ends []Instant
	for _, o := range ops {
		ends = append(ends, o.Return)
	}
	slices.Sort(ends)
	illegal := func(from, to Instant, state uint64) bool {
		return linearize(ops, b, from, to, state) == porcupine.Illegal
	}
	// Find the window's end. Calls in flight at the end count as optional, so every window
	// that extends an illegal one is illegal too.
	i, _ := slices.BinarySearchFunc(ends, true, func(end Instant, _ bool) int {
		if illegal(0, end, free) {
			return 0
		}
		return -1
	})
	last := Never
	if i < len(ends) {
		last = ends[i]
	}
	// Find the window's start. The key's state at that point is unknown.
	i, _ = slices.BinarySearchFunc(ends, true, func(end Instant, _ bool) int {
		if illegal(end, last, anything) {
			return -1
		}
		return 0
	})
	first := Instant(0)
	if i > 0 {
		first = ends[i-1]
	}
	for _, o := range ops {
		if o.Return >= first && o.Call <= last && o.Outcome != Busy && o.Outcome != NotExecuted {
			window = append(window, o)
		}
	}
	return window
}

// The state of a key is the token that holds it, or one of these.
const (
	free     uint64 = 0
	anything uint64 = math.MaxUint64 // the state is unknown
)

// An action is a transition or an observation of a key's state in the model.
type action uint8

const (
	grant      action = iota // the token takes the free key
	maybeGrant               // like grant, but has no effect if the key is held
	freed                    // the holder's token frees the key
	maybeFreed               // like freed, but has no effect unless the token holds the key
	notHeld                  // the token does not hold the key
	held                     // some token holds the key
)

type step struct {
	action action
	token  uint64
}

// take does a step and reports whether it was possible.
func (s step) take(state uint64) (ok bool, next uint64) {
	switch s.action {
	case grant:
		return state == free || state == anything, s.token
	case maybeGrant:
		if state == free {
			return true, s.token
		}
		return true, state
	case freed:
		return state == s.token || state == anything, free
	case maybeFreed:
		if state == s.token {
			return true, free
		}
		return true, state
	case notHeld:
		return state != s.token, state
	default:
		return state != free, state
	}
}

// linearize runs porcupine on the calls of one key that overlap the window from..to.
// A call that is still in flight at to may or may not have taken effect.
func linearize(ops []*Op, b Bounds, from, to Instant, initial uint64) porcupine.CheckResult {
	model := porcupine.Model{
		Init: func() any { return initial },
		Step: func(state, input, _ any) (bool, any) {
			ok, next := input.(step).take(state.(uint64))
			return ok, next
		},
	}
	p := keyHistory{b: b, from: from, to: to}
	p.add(ops)
	return porcupine.CheckOperationsTimeout(model, p.steps, checkTimeout)
}

// A keyHistory is the input for porcupine: the model's steps for one key within a time window.
type keyHistory struct {
	b        Bounds
	from, to Instant
	steps    []porcupine.Operation
}

// put adds a step that was taken at some instant from call to last.
func (p *keyHistory) put(a action, token uint64, call, last Instant) {
	p.steps = append(p.steps, porcupine.Operation{Input: step{a, token}, Call: int64(call), Return: int64(last)})
}

func (p *keyHistory) add(ops []*Op) {
	var grants []*Op
	unseenEndFrom := map[uint64]Instant{} // each token's earliest instant at which the hold can end unseen
	firstIndeterminate := Never           // the call time of the first indeterminate acquire
	for _, o := range ops {
		switch {
		case o.Return < p.from || o.Call > p.to:
		case o.Outcome == Granted:
			grants = append(grants, o)
			unseenEndFrom[o.Token] = p.b.earliestEnd(o)
		case o.Kind == Acquire && o.Outcome == Indeterminate:
			firstIndeterminate = min(firstIndeterminate, o.Call)
		}
	}
	for _, o := range ops {
		if o.Return < p.from || o.Call > p.to {
			continue
		}
		seen := o.Return <= p.to
		switch {
		case o.Outcome == Granted:
			s := p.b.decided(o)
			if s.last <= p.to {
				p.put(grant, o.Token, s.first, s.last)
			} else {
				p.put(maybeGrant, o.Token, s.first, Never)
			}
		case o.Outcome == Released && seen:
			p.put(freed, o.Token, o.Call, o.Return)
			delete(unseenEndFrom, o.Token) // the token held the key until this release
		case o.Outcome == NotHeld && seen && o.Retried:
			p.put(maybeFreed, o.Token, o.Call, o.Return)
		case o.Outcome == NotHeld && seen:
			p.put(notHeld, o.Token, o.Call, o.Return)
		case o.Kind == Release && o.Outcome != NotExecuted:
			if since, ok := unseenEndFrom[o.Token]; ok {
				unseenEndFrom[o.Token] = min(since, o.Call)
			}
		case o.Outcome == TimedOut && seen && o.Return < firstIndeterminate:
			// The key was held when the wait timed out.
			p.put(held, 0, min(o.earliestTimeout(), o.Return), o.Return)
		}
	}
	// A hold that ended unseen must have ended before the next grant.
	slices.SortFunc(grants, func(a, b *Op) int { return cmp.Compare(a.Token, b.Token) })
	next := Never
	for _, o := range slices.Backward(grants) {
		if since, ok := unseenEndFrom[o.Token]; ok && since <= next {
			p.put(maybeFreed, o.Token, since, next)
		}
		if s := p.b.decided(o); s.last <= p.to {
			next = min(next, s.last)
		}
	}
}
