package shard

// An extension sets a lease to expire a given number of seconds from now. MaxHold limits the total time of a hold.

import (
	"fmt"
	"math"
	"math/rand/v2"
	"testing"
	"time"

	"ticketing.example/lease"
)

func newShardWithMaxHold(maxHold time.Duration) *Shard {
	cfg := limits{queue: 10, keys: 100, waiters: 100}.config()
	cfg.MaxHold = maxHold
	return New(cfg, start)
}

// The holder's extension sets the expiry to the nanosecond, whether that is later or earlier than before.
func TestExtensionSetsTheExpiry(t *testing.T) {
	const maxHold = time.Hour + 5*time.Second
	const oddInstant = start + lease.Instant(5*time.Second+123)
	for _, c := range []struct {
		now     lease.Instant
		seconds uint32
	}{
		{oddInstant, 1},
		{oddInstant, 19},
		{oddInstant, 20},
		{oddInstant, 250}, // the longest lease of a grant
		{oddInstant, 251},
		{start.Add(5 * time.Second), 3600}, // exactly up to maxHold
	} {
		t.Run(fmt.Sprintf("%d s", c.seconds), func(t *testing.T) {
			s := newShardWithMaxHold(maxHold)
			token := wantAcquire(t, s, start, attempt("k"), Granted)

			// A wrong token, a wrong key and 0 seconds are refused.
			wantExtend(t, s, c.now, "k", token+1, c.seconds, NotHeld)
			wantExtend(t, s, c.now, "other", token, c.seconds, NotHeld)
			wantExtend(t, s, c.now, "k", token, 0, NotHeld)

			wantExtend(t, s, c.now, "k", token, c.seconds, Extended)
			var savedSeconds uint32
			s.saveLeases(c.now+1, func(_ []byte, _ uint64, seconds uint32) { savedSeconds = seconds })
			wantEqual(t, "the lease that is saved for a restart, in seconds,", savedSeconds, c.seconds)

			expiry := c.now.Add(lease.Seconds(c.seconds))
			wantAcquire(t, s, expiry-1, attempt("k"), Parked)
			s.Advance(expiry - 1)
			wantEvents(t, s, "1 ns before the expiry")
			s.Advance(expiry.Add(tick))
			wantEvents(t, s, "after the expiry", event{outcome: Granted, key: "k"})
			wantExtend(t, s, expiry.Add(tick), "k", token, 1, NotHeld)
		})
	}
}

func TestShortenedLeaseWakesTheShardInTimeForItsWaiter(t *testing.T) {
	const seconds = 2
	s := newShardWithMaxHold(time.Hour)
	token := wantAcquire(t, s, start, attempt("k"), Granted)
	wantAcquire(t, s, start, attempt("k"), Parked)
	wantExtend(t, s, start, "k", token, seconds, Extended)
	wantAtMost(t, "the time until Next()", s.Next().Sub(start), seconds*time.Second+tick)
}

// A long lease is stored on disk, because the pause after a crash would not cover it. A short renewal does not shorten
// it, so the hold stays stored until a renewal reaches the long lease's expiry. Each renewal reports a change, which
// makes its answer wait for the disk.
func TestRenewalKeepsAHoldStored(t *testing.T) {
	const notStored = 0
	s := newShardWithMaxHold(24 * time.Hour)
	a := attempt("k")
	token := wantAcquire(t, s, start, a, Granted)
	expiry := start.Add(time.Hour)
	const renewalSeconds = 30
	renewal := Extension{Seconds: renewalSeconds, Renew: true}
	for _, step := range []struct {
		name         string
		now          lease.Instant
		extension    Extension
		wantDeadline lease.Instant
	}{
		{"the long extension", start, Extension{Seconds: 3600, Store: true}, expiry},
		{"an early renewal", start.Add(time.Second), renewal, expiry},
		{"a renewal up to 1 ns before the expiry", expiry.Add(-renewalSeconds*time.Second - 1), renewal, expiry},
		{"a renewal up to the expiry", expiry.Add(-renewalSeconds * time.Second), renewal, notStored},
	} {
		x := step.extension
		x.Attempt, x.Token, x.Level2 = *a, token, true
		wantEqual(t, "the outcome of "+step.name, s.Extend(step.now, &x), Extended)
		changes := s.TakeChanges()
		wantEqual(t, "the number of changes after "+step.name, len(changes), 1)
		wantEqual(t, "the stored deadline after "+step.name, changes[0].Deadline, step.wantDeadline)
	}
}

func TestMaxHoldCountsFromTheGrant(t *testing.T) {
	const maxHold = 600 * time.Second
	t.Run("over many extensions", func(t *testing.T) {
		s := newShardWithMaxHold(maxHold)
		token := wantAcquire(t, s, start, attempt("k"), Granted)
		tenSecondsLeft := start.Add(maxHold - 10*time.Second)
		for now := start; now < tenSecondsLeft; now = now.Add(10 * time.Second) {
			wantExtend(t, s, now, "k", token, 20, Extended)
		}
		wantExtend(t, s, tenSecondsLeft, "k", token, 11, NotHeld)
		wantExtend(t, s, tenSecondsLeft+1, "k", token, 10, NotHeld)
		wantExtend(t, s, tenSecondsLeft, "k", token, 10, Extended)
		wantExtend(t, s, tenSecondsLeft, "k", token, math.MaxUint32, NotHeld)
	})
	t.Run("across a failover", func(t *testing.T) {
		const token, elapsed = 1, 300 * time.Second
		s := newShardWithMaxHold(maxHold)
		s.restoreKey(start, []byte("k"), hashOf("k"), token, maxHold-time.Second/2, elapsed)
		const secondsLeft = uint32((maxHold - elapsed) / time.Second)
		wantExtend(t, s, start, "k", token, secondsLeft+1, NotHeld)
		wantExtend(t, s, start, "k", token, secondsLeft, Extended)
	})
}

func TestMaxHoldOfZeroDisablesExtensions(t *testing.T) {
	s := newShardWithMaxHold(0)
	token := wantAcquire(t, s, start, attempt("k"), Granted)
	wantExtend(t, s, start, "k", token, 1, NotHeld)
}

// A key is held until exactly its expiry: releases and extensions succeed before it, and try-locks from it on. The
// test sends a million random commands, many of them within a nanosecond of the expiry.
func TestCommandsAgreeOnTheInstantOfExpiry(t *testing.T) {
	const maxHold, leaseSeconds = 10 * time.Second, 3
	s := newShardWithMaxHold(maxHold)
	a := tryLock("k")
	a.LeaseSeconds = leaseSeconds
	random := rand.New(rand.NewPCG(1, 18))
	now := start
	var granted, expiry lease.Instant // of the latest hold; a release moves the expiry to its own instant
	var token uint64
	successes := map[string]int{}
	for range 1_000_000 {
		switch random.IntN(4) {
		case 0: // no time passes
		case 1:
			now = now.Add(time.Duration(random.IntN(int(time.Second))))
		default:
			offset := time.Duration(random.IntN(3) - 1)
			now = max(now, expiry.Add(offset))
		}
		held := now < expiry
		switch random.IntN(4) {
		case 0:
			if got := s.releaseKey(now, a.Key, a.Hash, token); got != held {
				t.Fatalf("release %v before the expiry returned %v, want %v", expiry.Sub(now), got, held)
			}
			if held {
				expiry = now
				successes["releases"]++
			}
		case 1:
			want := Granted
			if held {
				want = TimedOut
			}
			got, newToken := s.Acquire(now, a)
			if got != want {
				t.Fatalf("try-lock %v before the expiry is %v, want %v", expiry.Sub(now), got, want)
			}
			if !held {
				granted, expiry, token = now, now.Add(leaseSeconds*time.Second), newToken
				successes["try-locks"]++
			}
		default:
			seconds := 1 + random.Uint32N(4)
			newExpiry := now.Add(lease.Seconds(seconds))
			want := held && newExpiry <= granted.Add(maxHold)
			if got := s.extendKey(now, a.Key, a.Hash, token, seconds); got != want {
				t.Fatalf("extension for %d s, %v after the grant and %v before the expiry, returned %v, want %v",
					seconds, now.Sub(granted), expiry.Sub(now), got, want)
			}
			if want {
				expiry = newExpiry
				successes["extensions"]++
			}
		}
	}
	for _, commands := range []string{"releases", "try-locks", "extensions"} {
		wantAtLeast(t, "the number of successful "+commands, successes[commands], 10_000)
	}
}

// A cluster may delay records that no client waits for: the renewals of holds that were extended before and have 5 s
// or more left. PeriodicRenewals counts them, but is 0 if there is any other record.
func TestPeriodicRenewalsCountsOnlyRenewalsThatCanWait(t *testing.T) {
	const extensionSeconds = 30
	for name, c := range map[string]struct {
		left              time.Duration // of the lease, at the second extension
		renew, keep       bool
		otherLeaseSeconds uint8 // the lease of another key
		want              int
	}{
		"renewal with 5 s left":           {left: 5 * time.Second, renew: true, otherLeaseSeconds: 250, want: 1},
		"renewal with less than 5 s left": {left: 5*time.Second - 1, renew: true, otherLeaseSeconds: 250, want: 0},
		"renewal and another's expiry":    {left: 5 * time.Second, renew: true, otherLeaseSeconds: 1, want: 0},
		"explicit extension":              {left: 20 * time.Second, otherLeaseSeconds: 250, want: 0},
		"keep":                            {left: 20 * time.Second, keep: true, otherLeaseSeconds: 250, want: 0},
	} {
		t.Run(name, func(t *testing.T) {
			s := New(Config{MaxWaiters: 1, Budgets: NewBudgets(10, 10), Loops: 1, Journal: true, MaxHold: time.Hour}, start)
			wantAcquire(t, s, start, &Attempt{Key: []byte("other"), LeaseSeconds: c.otherLeaseSeconds}, Granted)
			token := wantAcquire(t, s, start, attempt("k"), Granted)
			s.Confirm(start, s.Grants())
			x := Extension{Attempt: *attempt("k"), Token: token, Seconds: extensionSeconds, Level2: true}
			s.Extend(start, &x)
			s.TakeRecords(nil)

			x.Renew, x.Keep = c.renew, c.keep
			now := start.Add(extensionSeconds*time.Second - c.left)
			wantEqual(t, "the outcome of the second extension", s.Extend(now, &x), Extended)
			wantEqual(t, "PeriodicRenewals()", s.PeriodicRenewals(), c.want)
		})
	}
}
