package shard

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"ticketing.example/cluster/replica"
	"ticketing.example/lease"
)

// observedShards is the shards of a single node, with mail that arrives at once. It records the cancelled waits
// and the short holds.
type observedShards struct {
	now            lease.Instant
	shards         []*Shard
	owners         uint64
	cancelledWaits []string
	shortHolds     []string      // their keys
	waitedBefore   time.Duration // Attempt.Waited of each acquire
}

func newObservedShards() *observedShards {
	o := &observedShards{now: start}
	budgets := NewBudgets(100, 100)
	for i := range worldShards {
		cfg := Config{MaxWaiters: 10, Budgets: budgets, Loops: 1, MaxHold: time.Hour, Index: i, Locator: &world{}, Observer: o, Groups: testGroups}
		o.shards = append(o.shards, New(cfg, start))
	}
	return o
}

func (o *observedShards) Observe(n Note) {
	if n.Short {
		o.shortHolds = append(o.shortHolds, string(n.Keys))
	}
	if n.Ending == WaitCancelled {
		o.cancelledWaits = append(o.cancelledWaits, fmt.Sprintf("%s waited %v for %s", n.Name, n.Waited, n.Keys))
	}
}

func (o *observedShards) shardOf(key []byte) *Shard {
	i, _ := (&world{}).Locate(key)
	return o.shards[i]
}

// advance lets time pass, and delivers all mail.
func (o *observedShards) advance(d time.Duration) {
	o.now = o.now.Add(d)
	for _, s := range o.shards {
		s.Advance(o.now)
	}
	for slices.ContainsFunc(o.shards, (*Shard).HasWork) {
		for _, s := range o.shards {
			s.Deliver(o.now)
			s.TakeChanges()
			for _, m := range s.TakeMail() {
				o.shards[m.To].Receive(o.now, m)
			}
		}
	}
}

// acquire asks for a lease of 30 s.
func (o *observedShards) acquire(keys string, limit uint16, wait time.Duration) *Attempt {
	o.owners++
	a := o.shards[0].attemptOn([]byte(keys))
	a.Owner, a.Limit, a.Wait, a.LeaseSeconds = o.owners, limit, wait, 30
	a.Client = replica.NewClient([16]byte{1}, "job")
	a.Waited = o.waitedBefore
	o.shardOf(a.Key).Acquire(o.now, &a)
	o.advance(0)
	return &a
}

func (o *observedShards) cancel(a *Attempt) {
	o.shardOf(a.Key).Cancel(o.now, a)
	o.advance(0)
}

func TestCancelledWaitIsNotedFromOneSecondOn(t *testing.T) {
	for _, keys := range []string{"b", "a b", "b c"} {
		for waited, want := range map[time.Duration][]string{time.Second - 1: nil, time.Second: {"job waited 1s for b"}} {
			o := newObservedShards()
			holder := o.acquire("b", 1, 0)
			waiter := o.acquire(keys, 1, time.Minute)
			o.advance(waited)
			o.cancel(waiter)
			o.cancel(waiter) // a cancel may arrive twice
			if !slices.Equal(o.cancelledWaits, want) {
				t.Errorf("%q after %v: noted %q, want %q", keys, waited, o.cancelledWaits, want)
			}
			hold, _ := o.shardOf(holder.Key).Look(o.now, holder.Key, holder.Hash, 0, nil)
			if wanted := hold.GaveUp == o.now; wanted != (want != nil) {
				t.Errorf("%q after %v: the key counts as wanted: %v", keys, waited, wanted)
			}
		}
	}
}
