package shard

import (
	"math/rand/v2"
	"os"
	"testing"
	"time"

	"ticketing.example/internal/base/invariants"
	"ticketing.example/internal/test/need"
	"ticketing.example/lease"
)

// An edge is a race between two actions that both affect the first waiter of a key. They are due one second after
// the key was granted and the waiter queued.
type edge struct {
	name         string
	leaseSeconds uint8 // the holder's lease; 1 makes it expire at the edge
	waitSeconds  uint8 // the first waiter's wait; 1 makes it time out at the edge
	one, other   func(*edgeRunner)
	stream       uint64 // the second seed of the random generator; arbitrary, but fixed so that a failure repeats
}

var edges = []edge{
	{name: "timeout and release", leaseSeconds: 5, waitSeconds: 1, one: (*edgeRunner).fireTimers, other: (*edgeRunner).releaseKey, stream: 18},
	{name: "release and expiry", leaseSeconds: 1, waitSeconds: 5, one: (*edgeRunner).releaseKey, other: (*edgeRunner).fireTimers, stream: 18},
	{name: "disconnect and release", leaseSeconds: 5, waitSeconds: 5, one: (*edgeRunner).disconnectWaiter, other: (*edgeRunner).releaseKey, stream: 20},
	{name: "disconnect and expiry", leaseSeconds: 1, waitSeconds: 5, one: (*edgeRunner).disconnectWaiter, other: (*edgeRunner).fireTimers, stream: 20},
}

// edgeOffsets are how early or late an action may happen: exactly on time, or off by nanoseconds or by about a tick.
var edgeOffsets = []time.Duration{-tick - 1, -tick, 1 - tick, -2, -1, 0, 0, 0, 1, 2, tick - 1, tick, tick + 1}

// However a race for a waiter turns out, the key never has two holders, is never free while a live waiter queues,
// and never stays locked; and each attempt gets one outcome. The model (model_test.go) checks that after each command.
func TestEdges(t *testing.T) {
	need.Slow(t)
	for _, e := range edges {
		t.Run(e.name, func(t *testing.T) {
			r := newEdgeRunner(t, e)
			rounds := edgeRounds()
			results := map[edgeResult]int{}
			for range rounds {
				results[r.round(e)]++
			}
			r.drain()
			t.Logf("rounds by result: %+v", results)

			// The race is real only if it often turns out in different ways.
			const frequentPercent = 5
			frequent := 0
			for _, n := range results {
				if n >= rounds*frequentPercent/100 {
					frequent++
				}
			}
			wantAtLeast(t, "the number of results that each occur in 5 % of the rounds or more", frequent, 2)
		})
	}
}

// edgeRounds returns how often each race is run.
func edgeRounds() int {
	switch {
	case os.Getenv("SOAK") != "":
		return 1_000_000
	case invariants.Race: // the race detector is slow
		return 10_000
	}
	return 100_000
}

// edgeResult says how one race turned out.
type edgeResult struct {
	release string // the answer to the holder's release; empty if the race has none
	holder  string // who has the key afterwards
}

// edgeRunner runs rounds of a race on one shard, which is empty between them.
type edgeRunner struct {
	*runner
	random *rand.Rand

	// The current round.
	key         string
	hash        uint64
	firstWaiter Session
	result      edgeResult
}

// withoutHelper disables testing.T.Helper, which is too slow for millions of commands.
type withoutHelper struct{ *testing.T }

func (withoutHelper) Helper() {}

func newEdgeRunner(t *testing.T, e edge) *edgeRunner {
	const seed, noExtensions = 1, 0
	r := newRunner(withoutHelper{t}, nil)
	r.checkEvery = 1009 // a prime, so that the checks fall on all steps of a round
	r.boot(limits{queue: 10, keys: 1000, waiters: 1000}, noExtensions, singleNode)
	return &edgeRunner{runner: r, random: rand.New(rand.NewPCG(seed, e.stream))}
}

// round runs the race once, on a random key with up to two more waiters behind the first.
func (r *edgeRunner) round(e edge) edgeResult {
	const waiterLeaseSeconds, longWaitSeconds = 9, 200
	const maxLaterWaiters = 2
	r.trace = r.trace[:0]
	r.issued = r.issued[:0]
	r.lastHandedOwner = 0
	r.result = edgeResult{}

	r.jump(time.Duration(r.random.Int64N(int64(3 * tick)))) // the edge may fall anywhere within a tick
	k := testKeys[r.random.IntN(len(testKeys))]
	r.key, r.hash = k.key, k.hash
	// Separate sessions, so that the first waiter's disconnect affects nobody else.
	holderSession, laterSession := r.sessionAt(0, 0), r.sessionAt(0, 2)
	r.firstWaiter = r.sessionAt(1, 1)
	wantEqual(r, "the holder's outcome", r.acquire(r.key, r.hash, holderSession, noWait, e.leaseSeconds), Granted)
	wantEqual(r, "the first waiter's outcome", r.acquire(r.key, r.hash, r.firstWaiter, e.waitSeconds, waiterLeaseSeconds), Parked)
	firstOwner := r.lastOwner
	laterWaiters := r.random.IntN(maxLaterWaiters + 1)
	for range laterWaiters {
		wantEqual(r, "a later waiter's outcome", r.acquire(r.key, r.hash, laterSession, longWaitSeconds, waiterLeaseSeconds), Parked)
	}

	r.race(e, r.now.Add(time.Second))
	switch {
	case !r.model.isHeld(r.now, r.key):
		r.result.holder = "nobody"
	case r.lastHandedOwner == firstOwner:
		r.result.holder = "the first waiter"
	default:
		r.result.holder = "another client"
	}
	result := r.result

	const holderAndFirstWaiter = 2
	r.releaseUntilFree(holderAndFirstWaiter + laterWaiters)
	return result
}

// race does the edge's two actions at random offsets from due, and then lets late timers fire.
func (r *edgeRunner) race(e edge, due lease.Instant) {
	oneAt := due.Add(r.randomOffset())
	otherAt := due.Add(r.randomOffset())
	oneIsFirst := oneAt < otherAt
	if oneAt == otherAt {
		oneIsFirst = r.random.IntN(2) == 0
	}
	if oneIsFirst {
		r.doAt(oneAt, e.one)
		r.doAt(otherAt, e.other)
	} else {
		r.doAt(otherAt, e.other)
		r.doAt(oneAt, e.one)
	}
	r.doAt(max(r.now, due.Add(2*tick)), (*edgeRunner).fireTimers)
}

// releaseUntilFree checks that the key is free after at most one release for each of its clients.
func (r *edgeRunner) releaseUntilFree(clients int) {
	for n := 0; n < clients && r.model.keys[r.key] != nil; n++ {
		r.releaseKey()
	}
	if k := r.model.keys[r.key]; k != nil {
		r.Fatalf("token %d holds the key after %d releases, want it free", k.token, clients)
	}
	wantEqual(r, "Keys() after the round", r.shard.Keys(), 0)
	wantEqual(r, "Waiters() after the round", r.shard.Waiters(), 0)
}

func (r *edgeRunner) randomOffset() time.Duration {
	return edgeOffsets[r.random.IntN(len(edgeOffsets))]
}

func (r *edgeRunner) doAt(when lease.Instant, action func(*edgeRunner)) {
	r.jump(when.Sub(r.now))
	action(r)
}

// fireTimers makes the shard notice the time, by Advance or by a command on another key.
func (r *edgeRunner) fireTimers() {
	if r.random.IntN(4) == 0 {
		const hash, token = 99, 1
		r.release("another", hash, token)
		return
	}
	r.advance(r.now)
}

// releaseKey releases the key with the token of its latest holder.
func (r *edgeRunner) releaseKey() {
	var token uint64
	if k := r.model.keys[r.key]; k != nil {
		token = k.token
	}
	r.result.release = NotHeld.String()
	if r.release(r.key, r.hash, token) {
		r.result.release = Released.String()
	}
}

func (r *edgeRunner) disconnectWaiter() { r.disconnect(r.firstWaiter) }
