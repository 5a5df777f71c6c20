package shard

// This file tests the server-wide limits that shards share. Each counts permits. An Admission closes when 90 % of its
// permits are in use, and opens again below 75 %. A Lane is a plain limit. Tokens issues the fencing tokens.

import (
	"fmt"
	"math"
	"slices"
	"sync"
	"testing"
)

// mustTake takes n permits.
func mustTake(t *testing.T, a *Admission, n int) {
	t.Helper()
	for range n {
		if !a.Take(start) {
			t.Fatalf("Take is refused with %d of %d permits in use, want it admitted", a.Used(), a.Limit())
		}
	}
}

// wantOpen checks that an admission is open, with that many permits in use.
func wantOpen(t *testing.T, a *Admission, used int) {
	t.Helper()
	wantEqual(t, "Used()", a.Used(), used)
	wantEqual(t, fmt.Sprintf("Open() at %d of %d", used, a.Limit()), a.Open(start), true)
	wantEqual(t, "Used() after Open()", a.Used(), used)
}

// wantClosed checks that an admission is closed, with that many permits in use, and that a refusal changes nothing.
func wantClosed(t *testing.T, a *Admission, used int) {
	t.Helper()
	wantEqual(t, "Used()", a.Used(), used)
	wantEqual(t, fmt.Sprintf("Open() at %d of %d", used, a.Limit()), a.Open(start), false)
	wantEqual(t, fmt.Sprintf("Take() at %d of %d", used, a.Limit()), a.Take(start), false)
	wantEqual(t, "Used() after a refusal", a.Used(), used)
}

// openWord returns the internal state of an open admission with that many permits in use.
func openWord(used int) uint64 { return uint64(used) << 1 }

func TestAdmissionClosesAt90PercentAndOpensBelow75(t *testing.T) {
	const maxTakes = 3000 // keeps the cases with millions of permits fast
	for _, c := range []struct {
		limit    int
		closesAt int // the smallest use of 90 % or more
		opensAt  int // the largest use below 75 %
	}{
		{1, 1, 0},
		{2, 2, 1},
		{3, 3, 2},
		{4, 4, 2},
		{5, 5, 3},
		{10, 9, 7},
		{11, 10, 8},
		{100, 90, 74},
		{101, 91, 75},
		{4096, 3687, 3071},
		{16384, 14746, 12287},
		{1 << 20, 943719, 786431},
		{1 << 24, 15099495, 12582911},
	} {
		t.Run(fmt.Sprint("limit ", c.limit), func(t *testing.T) {
			a := NewAdmission(c.limit)
			takes := min(c.closesAt, maxTakes)
			a.word.Store(openWord(c.closesAt - takes))
			mustTake(t, a, takes-1)
			wantOpen(t, a, c.closesAt-1)
			mustTake(t, a, 1)
			wantClosed(t, a, c.closesAt)

			gap := c.closesAt - c.opensAt
			a.Give(gap - 1)
			wantClosed(t, a, c.opensAt+1)
			a.Give(1)
			wantOpen(t, a, c.opensAt)

			if gap <= maxTakes { // it closes at the same use the second time
				mustTake(t, a, gap)
				wantClosed(t, a, c.closesAt)
			}
			a.Give(a.Used())
			wantOpen(t, a, 0)
		})
	}
}

// A use that stays between 75 % and 90 % keeps an admission closed only for reopenAfter. One of 90 % does for good.
func TestAdmissionReopensAfterADelayBelow90Percent(t *testing.T) {
	a := NewAdmission(100)
	mustTake(t, a, 90)
	reopens := start.Add(reopenAfter)
	wantEqual(t, "Take at 90 % after the delay", a.Take(reopens), false)

	a.Give(10)
	wantEqual(t, "Open at 80 %, 1 ns before the delay is over,", a.Open(reopens-1), false)
	wantEqual(t, "Take at 80 %, 1 ns before the delay is over,", a.Take(reopens-1), false)
	for used := 80; used < 90; used++ {
		wantEqual(t, fmt.Sprintf("Open at %d %% after the delay", used), a.Open(reopens), true)
		wantEqual(t, fmt.Sprintf("Take at %d %% after the delay", used), a.Take(reopens), true)
	}

	// Reaching 90 % again has started a new delay.
	reopensAgain := reopens.Add(reopenAfter)
	a.Give(1)
	wantEqual(t, "Take at 89 %, 1 ns before the second delay is over,", a.Take(reopensAgain-1), false)

	// TakeAnyway gets a permit although the admission is closed. It comes at the instant when that delay began,
	// so the delay's end stays.
	a.TakeAnyway(reopens)
	a.Give(2)
	wantEqual(t, "Take at 88 % right after TakeAnyway reached 90 %", a.Take(reopens), false)
	wantEqual(t, "Take at 88 % after the second delay", a.Take(reopensAgain), true)

	// TakeAnyway starts a new delay like Take.
	a.TakeAnyway(reopensAgain)
	a.Give(1)
	wantEqual(t, "Take at 89 % during the third delay", a.Take(reopensAgain), false)
	wantEqual(t, "Take at 89 % after the third delay", a.Take(reopensAgain.Add(reopenAfter)), true)
}

// A Take that would have reached 90 %, but loses the race to another goroutine, does not close the admission.
func TestTakeThatLosesARaceDoesNotCloseTheAdmission(t *testing.T) {
	a := NewAdmission(100)
	mustTake(t, a, 90)
	a.Give(2)
	reopens := start.Add(reopenAfter)
	wantEqual(t, "the winner's Take at 88 %", a.Take(reopens), true)
	wantEqual(t, "the loser's swap from the outdated 88 to 90", a.compareAndSwap(openWord(88), openWord(90), reopens), false)
	a.Give(1)
	wantEqual(t, "the next Take at 88 %", a.Take(reopens), true)
}

func TestAdmissionLimitBelowOneCountsAsOne(t *testing.T) {
	for _, limit := range []int{0, -5} {
		t.Run(fmt.Sprint("limit ", limit), func(t *testing.T) {
			a := NewAdmission(limit)
			mustTake(t, a, 1)
			wantClosed(t, a, 1)
			a.Give(1)
			wantOpen(t, a, 0)
		})
	}
}

func TestLaneAdmitsExactlyUpToItsLimit(t *testing.T) {
	for _, limit := range []int{1, 2, 512} {
		t.Run(fmt.Sprint("limit ", limit), func(t *testing.T) {
			l := NewLane(limit)
			for used := range limit {
				wantEqual(t, fmt.Sprintf("TryTake with %d in use", used), l.TryTake(), true)
			}
			wantEqual(t, "TryTake at the limit", l.TryTake(), false)
			wantEqual(t, "Used() at the limit", l.Used(), limit)
			wantEqual(t, "Limit()", l.Limit(), limit)

			l.Give(1)
			wantEqual(t, "the first TryTake after Give(1)", l.TryTake(), true)
			wantEqual(t, "the second TryTake after Give(1)", l.TryTake(), false)

			l.Give(limit)
			wantEqual(t, "Used() after all permits are returned", l.Used(), 0)
		})
	}
}

// wantNextToken checks that Next issues this token.
func wantNextToken(t *testing.T, tokens *Tokens, want uint64) {
	t.Helper()
	if got, ok := tokens.Next(); !ok || got != want {
		t.Fatalf("Next() is (%d, %v), want (%d, true)", got, ok, want)
	}
}

// wantNoToken checks that Next refuses.
func wantNoToken(t *testing.T, tokens *Tokens) {
	t.Helper()
	if got, ok := tokens.Next(); ok || got != 0 {
		t.Fatalf("Next() is (%d, %v), want (0, false)", got, ok)
	}
}

func TestTokensCountUpFromOne(t *testing.T) {
	tokens := NewTokens(0)
	for want := uint64(1); want < 100; want++ {
		wantNextToken(t, tokens, want)
		wantEqual(t, "Last()", tokens.Last(), want)
	}
}

func TestTokensStopAtMaxToken(t *testing.T) {
	tokens := NewTokens(maxToken - 1)
	wantNextToken(t, tokens, maxToken)
	for range 3 {
		wantNoToken(t, tokens)
	}
}

// No token above the reserved bound is issued, even if goroutines race. Next stops tokenMargin below the bound, and
// each goroutine can overshoot that by one.
func TestTokensStayWithinTheirReservation(t *testing.T) {
	const goroutines, available = 8, 100
	tokens := NewTokens(math.MaxInt64 / 2)
	bound := tokens.Last() + tokenMargin + available
	tokens.Reserve(bound)
	var byGoroutine [goroutines][]uint64
	var wg sync.WaitGroup
	for g := range goroutines {
		wg.Go(func() {
			for range 1000 {
				if token, ok := tokens.Next(); ok {
					byGoroutine[g] = append(byGoroutine[g], token)
				}
			}
		})
	}
	wg.Wait()
	issued := slices.Concat(byGoroutine[:]...)
	wantAtLeast(t, "the number of issued tokens", len(issued), available)
	wantAtMost(t, "the number of issued tokens", len(issued), available+goroutines)
	wantAtMost(t, "the greatest token", slices.Max(issued), bound)

	// A higher bound lets tokens continue.
	tokens.Reserve(bound + 10 + goroutines)
	wantNextToken(t, tokens, slices.Max(issued)+1)
}

func TestReservationOfZeroStopsTokens(t *testing.T) {
	const last, available = math.MaxInt64 / 2, 100
	tokens := NewTokens(last)
	tokens.Reserve(last + tokenMargin + available)
	wantNextToken(t, tokens, last+1)

	tokens.Reserve(0)
	wantNoToken(t, tokens)
	wantEqual(t, "Left() with nothing reserved", tokens.Left(), 0)
}

func TestTokensStopAtMaxTokenWhateverIsReserved(t *testing.T) {
	tokens := NewTokens(math.MaxInt64 / 2)
	tokens.Reserve(0)
	tokens.Reserve(math.MaxUint64)
	tokens.Reset(maxToken - 1)
	wantNextToken(t, tokens, maxToken)
	wantNoToken(t, tokens)
}

// Goroutines that take and return permits at once never exceed a limit or lose a permit. Their tokens are unique,
// and ascend for each.
func TestBudgetsAreSafeForConcurrentUse(t *testing.T) {
	const limit, goroutines, rounds = 100, 8, 3000
	const closesAt = limit * 9 / 10
	const returnEvery = 7 // rounds; the goroutines take turns
	b := NewBudgets(limit, limit)
	lane := NewLane(limit)
	var tokensOf [goroutines][]uint64
	var wg sync.WaitGroup
	for g := range goroutines {
		wg.Go(func() {
			keyPermits, lanePermits := 0, 0
			returnPermits := func() {
				b.Keys.Give(keyPermits)
				lane.Give(lanePermits)
				keyPermits, lanePermits = 0, 0
			}
			for round := range rounds {
				if b.Keys.Take(start) {
					keyPermits++
				}
				if lane.TryTake() {
					lanePermits++
				}
				if used := b.Keys.Used(); used > closesAt {
					t.Errorf("the admission's Used() is %d, want at most %d", used, closesAt)
				}
				if used := lane.Used(); used > limit {
					t.Errorf("the lane's Used() is %d, want at most %d", used, limit)
				}
				if round%returnEvery == g%returnEvery {
					returnPermits()
				}
				token, _ := b.Tokens.Next()
				tokensOf[g] = append(tokensOf[g], token)
			}
			returnPermits()
		})
	}
	wg.Wait()

	wantOpen(t, b.Keys, 0)
	wantEqual(t, "the lane's Used() at the end", lane.Used(), 0)
	wantEqual(t, "the last token", b.Tokens.Last(), goroutines*rounds)
	issued := map[uint64]bool{}
	for _, tokens := range tokensOf {
		for i, token := range tokens {
			if i > 0 {
				wantAtLeast(t, "a goroutine's next token", token, tokens[i-1]+1)
			}
			if issued[token] {
				t.Fatalf("token %d was issued twice, want once", token)
			}
			issued[token] = true
		}
	}
}
