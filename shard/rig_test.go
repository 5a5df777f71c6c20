package shard

// This file has the helpers that most tests of the package use. A shard reads no clock, so a test calls its
// commands directly, with instants that it counts from start.
//
// Most test files check one subject by examples. Two rigs check random sequences of commands as well:
// runner_test.go for exclusive locks on one shard, and world_test.go for sets and shared holds on several shards.

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/cespare/xxhash/v2"

	"ticketing.example/codec"
	"ticketing.example/lease"
)

// start is the instant at which tests begin.
const start lease.Instant = 1 << 40

// tick is the resolution of a shard's timers: they fire less than one tick late.
const tick = 1 << 18 * time.Nanosecond

// limits are a shard's limits (protocol.md §7).
type limits struct {
	queue   int // waiters of one key
	keys    int // active keys of the server
	waiters int // waiters of the server
}

// config returns the configuration of a single node's only shard, with extensions disabled.
func (l limits) config() Config {
	return Config{MaxWaiters: l.queue, Budgets: NewBudgets(l.keys, l.waiters), Loops: 1}
}

func newShard(l limits) *Shard { return New(l.config(), start) }

// The wait and the lease that attempt asks for.
const (
	attemptWaitSeconds  = 10
	attemptLeaseSeconds = 20
	attemptLease        = attemptLeaseSeconds * time.Second
)

// Names for arguments of the rigs.
const (
	noWait      = 0 // the wait of a try-lock
	oneHolder   = 1 // the limit of an exclusive lock
	noneElapsed = 0 // the elapsed part of a loaded lease that starts afresh
)

func hashOf(key string) uint64 { return xxhash.Sum64String(key) }

// attempt returns an acquire request for an exclusive lock. Its owner and session are zero.
func attempt(key string) *Attempt {
	return &Attempt{Key: []byte(key), Hash: hashOf(key), Wait: attemptWaitSeconds * time.Second, LeaseSeconds: attemptLeaseSeconds}
}

// tryLock returns an attempt that does not wait.
func tryLock(key string) *Attempt {
	a := attempt(key)
	a.Wait = 0
	return a
}

// readLock returns an attempt that shares the key with any number of other readers.
func readLock(key string) *Attempt {
	a := attempt(key)
	a.Limit = codec.LimitShared
	return a
}

// holdKind is a case of a test that applies to locks, semaphores and sets alike.
type holdKind struct {
	name  string
	keys  string // one key, or a set's keys with spaces between them
	limit uint16 // how many holders may share the key
}

// failer is the part of testing.T that rapid.T and the rigs have too.
type failer interface {
	Helper()
	Fatalf(format string, args ...any)
}

// show formats a value for a failure message. An instant is shown as the time since start.
func show(value any) string {
	at, isInstant := value.(lease.Instant)
	switch {
	case !isInstant || at == 0:
		return fmt.Sprintf("%+v", value)
	case at == lease.Never:
		return "Never"
	}
	return at.Sub(start).String()
}

// wantEqual stops the test unless got, the value of what, equals want.
func wantEqual[T comparable](f failer, what string, got, want T) {
	if got != want {
		f.Helper() // only on failure, because it is slow and the rigs check millions of values
		f.Fatalf("%s is %s, want %s", what, show(got), show(want))
	}
}

// wantAtMost stops the test if got, the value of what, exceeds most.
func wantAtMost[T ~int | ~int64 | ~uint32 | ~uint64](f failer, what string, got, most T) {
	if got > most {
		f.Helper()
		f.Fatalf("%s is %s, want at most %s", what, show(got), show(most))
	}
}

// wantAtLeast stops the test if got, the value of what, is below least.
func wantAtLeast[T ~int | ~int64 | ~uint32 | ~uint64](f failer, what string, got, least T) {
	if got < least {
		f.Helper()
		f.Fatalf("%s is %s, want at least %s", what, show(got), show(least))
	}
}

// wantAcquire checks the outcome of an attempt, and returns its token.
func wantAcquire(t *testing.T, s *Shard, now lease.Instant, a *Attempt, want Outcome) uint64 {
	t.Helper()
	got, token := s.Acquire(now, a)
	if got != want {
		t.Fatalf("acquire of %q at %v is %v, want %v (the shard has %d keys and %d waiters)",
			a.Key, now.Sub(start), got, want, s.Keys(), s.Waiters())
	}
	return token
}

// wantRelease checks the outcome of a release: Released or NotHeld.
func wantRelease(t *testing.T, s *Shard, now lease.Instant, key string, token uint64, want Outcome) {
	t.Helper()
	got := NotHeld
	if s.releaseKey(now, []byte(key), hashOf(key), token) {
		got = Released
	}
	if got != want {
		t.Fatalf("release of %q with token %d at %v is %v, want %v", key, token, now.Sub(start), got, want)
	}
}

// wantExtend checks the outcome of an extension: Extended or NotHeld.
func wantExtend(t *testing.T, s *Shard, now lease.Instant, key string, token uint64, seconds uint32, want Outcome) {
	t.Helper()
	got := NotHeld
	if s.extendKey(now, []byte(key), hashOf(key), token, seconds) {
		got = Extended
	}
	if got != want {
		t.Fatalf("extension of %q with token %d for %d s at %v is %v, want %v", key, token, seconds, now.Sub(start), got, want)
	}
}

// event is the part of an Event that the examples check.
type event struct {
	outcome Outcome
	key     string
	owner   uint64
}

func (e event) String() string { return fmt.Sprintf("{%v %q owner %d}", e.outcome, e.key, e.owner) }

// eventsOf returns a shard's events without clearing them.
func eventsOf(s *Shard) []event {
	var events []event
	for _, e := range s.Events() {
		events = append(events, event{outcome: e.Kind, key: string(s.EventKey(&e)), owner: e.Owner})
	}
	return events
}

// wantEvents checks that the shard has exactly these events, and clears them.
func wantEvents(t *testing.T, s *Shard, when string, want ...event) {
	t.Helper()
	if got := eventsOf(s); !slices.Equal(got, want) {
		t.Fatalf("events %s are %v, want %v", when, got, want)
	}
	s.ClearEvents()
}

// wantPanic checks that f, which does what, panics.
func wantPanic(t *testing.T, what string, f func()) {
	t.Helper()
	defer func() {
		if recover() == nil {
			t.Errorf("%s returned, want a panic", what)
		}
	}()
	f()
}

// These four are the shard's commands for an exclusive hold of one key.

func (s *Shard) releaseKey(now lease.Instant, key []byte, hash, token uint64) bool {
	return s.Release(now, key, hash, nil, token, ByRelease)
}

func (s *Shard) extendKey(now lease.Instant, key []byte, hash, token uint64, seconds uint32) bool {
	return s.Extend(now, &Extension{Attempt: Attempt{Key: key, Hash: hash, Limit: 1}, Token: token, Seconds: seconds}) == Extended
}

func (s *Shard) restoreKey(now lease.Instant, key []byte, hash, token uint64, whole, elapsed time.Duration) {
	s.load(now, &Attempt{Key: key, Hash: hash}, &Restored{Token: token, Lease: whole, Elapsed: elapsed})
}

func (s *Shard) saveLeases(now lease.Instant, f func(key []byte, token uint64, leaseSeconds uint32)) {
	s.Save(now, func(r Restored) { f(r.Keys, r.Token, uint32(r.Lease/time.Second)) })
}
