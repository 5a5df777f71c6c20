package shard

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"ticketing.example/internal/replica"
	"ticketing.example/lease"
)

// observedNode is the rig for tests of what operators can observe: notes (the history of holds and waits) and the
// counters of key groups. It is a single node with three shards, the groups testGroups, and one client named "job".
// Mail between shards arrives at once, so a request has had its full effect when its method returns.
type observedNode struct {
	now            lease.Instant
	shards         []*Shard
	lastOwner      uint64
	waitedBefore   time.Duration // Attempt.Waited of the following acquires
	isJob, isAgain bool          // likewise
	hasHungUp      bool          // the client has disconnected

	outcomes map[uint64]Outcome // of the acquires, by owner

	// The notes so far.
	cancelledWaits []string // as "NAME waited DURATION for KEY"
	shortHolds     []string // their keys
	begunKeeps     []string // their keys
	notes          []Note   // all others, without their keys
}

// observedLeaseSeconds is the lease that observedNode.acquire asks for.
const observedLeaseSeconds = 30

func newObservedNode() *observedNode {
	o := &observedNode{now: start, outcomes: map[uint64]Outcome{}}
	budgets := NewBudgets(100, 100)
	for i := range worldShards {
		o.shards = append(o.shards, New(Config{
			MaxWaiters: 10, Budgets: budgets, Loops: 1, MaxHold: time.Hour,
			Index: i, Locator: byFirstByte{}, Observer: o, Presence: o, Groups: testGroups,
		}, start))
	}
	return o
}

func (o *observedNode) Observe(n Note) {
	if n.Ending == KeepBegun {
		o.begunKeeps = append(o.begunKeeps, string(n.Keys))
		return
	}
	if n.Short {
		o.shortHolds = append(o.shortHolds, string(n.Keys))
	}
	if n.Ending == WaitCancelled {
		o.cancelledWaits = append(o.cancelledWaits, fmt.Sprintf("%s waited %v for %s", n.Name, n.Waited, n.Keys))
	}
	n.Keys = nil
	o.notes = append(o.notes, n)
}

func (o *observedNode) HasDisconnected(replica.Client) bool { return o.hasHungUp }

func (o *observedNode) shardOf(key []byte) *Shard {
	i, _ := byFirstByte{}.Locate(key)
	return o.shards[i]
}

func (o *observedNode) lastToken() uint64 { return o.shards[0].budgets.Tokens.Last() }

// advance lets time pass, and delivers all mail.
func (o *observedNode) advance(d time.Duration) {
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
	for _, s := range o.shards {
		for _, e := range s.Events() {
			o.outcomes[e.Owner] = e.Kind
		}
		s.ClearEvents()
	}
}

// acquire sends an attempt for a key or a set, and returns it whatever its outcome.
func (o *observedNode) acquire(keys string, limit uint16, wait time.Duration) *Attempt {
	o.lastOwner++
	a := o.shards[0].attemptOn([]byte(keys))
	a.Owner = o.lastOwner
	a.Limit = limit
	a.Wait = wait
	a.Waited = o.waitedBefore
	a.LeaseSeconds = observedLeaseSeconds
	a.Client = replica.NewClient([16]byte{1}, "job")
	a.IsJob, a.IsAgain = o.isJob, o.isAgain
	o.outcomes[a.Owner], _ = o.shardOf(a.Key).Acquire(o.now, &a)
	o.advance(0)
	return &a
}

func (o *observedNode) cancel(a *Attempt) {
	o.shardOf(a.Key).Cancel(o.now, a)
	o.advance(0)
}

// extend makes the lease of a, which must be the latest grant, expire in a minute.
func (o *observedNode) extend(a *Attempt, keep bool) {
	o.shardOf(a.Key).Extend(o.now, &Extension{Attempt: *a, Token: o.lastToken(), Seconds: 60, Keep: keep, Level2: true})
}

// release releases a, which must be the latest grant.
func (o *observedNode) release(t *testing.T, a *Attempt) {
	t.Helper()
	released := o.shardOf(a.Key).Release(o.now, a.Key, a.Hash, a.Set, o.lastToken(), ByRelease)
	wantEqual(t, "the result of the release of "+string(a.Key), released, true)
	o.advance(0)
}
