package shard

import (
	"reflect"

	"ticketing.example/internal/histogram"
)

// Counters count what a shard did since it was made. They are plain fields of
// the shard's goroutine; copy the struct to publish it.
//
// Every Acquire ends in exactly one of Granted, TimedOut, one of the Busy fields and
// Left. Until then the attempt waits. Parked counts the attempts that waited, however
// they ended.
type Counters struct {
	Granted  uint64 // attempts granted, at once or by a hand-over
	TimedOut uint64 // attempts not granted in their wait, wait 0 included
	Left     uint64 // attempts removed because their session ended
	Parked   uint64 // attempts that joined a queue

	BusyQueue   uint64 // attempts refused: the key's queue was full
	BusyWaiters uint64 // attempts refused: the admission of waiters in all was closed
	BusyKeys    uint64 // attempts refused: the admission of keys was closed
	BusyTokens  uint64 // attempts refused: tokens have run out
	BusyQuota   uint64 // attempts refused: the quota of their prefix was full

	Released    uint64 // releases by the token that held
	NotHeld     uint64 // releases by any other but 0, which is a probe
	Extended    uint64 // leases extended by the token that held
	NotExtended uint64 // extensions refused
	Handovers   uint64 // grants to a waiter (part of Granted)
	Expiries    uint64 // leases that ended without release, counted when noticed
	Loaded      uint64 // holds of an earlier life or lead, known or not (Pause); not in Granted
	Abandoned   uint64 // holds forgotten with a lost lead, neither released nor expired here
	Unknown     uint64 // holds of unknown clients that ended with the pause, or whose holder came back (Pause)

	WaitNanos histogram.Durations // grants by the time from Acquire to grant, 0 when at once
	HoldNanos histogram.Durations // ended holds by their length; an expiry counts its full lease
}

// Add adds the counters of another shard, each field, also those that are added to the type
// later. It is slow: readers of the numbers call it, not the shards.
func (c *Counters) Add(other *Counters) {
	sum, more := reflect.ValueOf(c).Elem(), reflect.ValueOf(other).Elem()
	for i := range sum.NumField() {
		switch field := sum.Field(i).Addr().Interface().(type) {
		case *uint64:
			*field += more.Field(i).Uint()
		case *histogram.Durations:
			field.Add(more.Field(i).Addr().Interface().(*histogram.Durations))
		default:
			panic("shard: a counter of another type")
		}
	}
}

// count counts the outcome of an attempt, and returns it as its client gets it.
func (s *Shard) count(o Outcome, identified bool) Outcome {
	switch c := &s.counters; o {
	case Granted:
		c.Granted++
	case Parked:
		c.Parked++
	case TimedOut, Unavailable:
		if c.TimedOut++; !identified {
			return TimedOut
		}
	case BusyQueue:
		c.BusyQueue++
	case BusyWaiters:
		c.BusyWaiters++
	case BusyKeys:
		c.BusyKeys++
	case BusyTokens:
		c.BusyTokens++
	case BusyQuota:
		c.BusyQuota++
	}
	return o
}
