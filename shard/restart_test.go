package shard

import (
	"fmt"
	"math"
	"slices"
	"testing"
	"time"

	"ticketing.example/cluster/replica"
	"ticketing.example/lease"
)

// What Locks reports of one shard, Load makes of another: each lock has its whole
// lease again, and its token releases it.
func TestLocksAreTakenOver(t *testing.T) {
	const n = 2000
	old, now := newShard(limits{queue: n, keys: 2 * n, waiters: n}), start
	tokens := map[string]uint64{}
	for i := range n {
		a := attempt(fmt.Sprintf("key-%0*d", 1+i%120, i))
		a.LeaseSeconds = uint8(1 + i%250)
		tokens[string(a.Key)] = wantAcquire(t, old, now, a, Granted)
	}
	now = now.Add(10 * time.Second) // leases of up to 10 s have ended
	var held []replica.Held
	old.Locks(now, func(key []byte, token uint64, seconds uint32) {
		held = append(held, replica.Held{Key: string(key), Token: token, Lease: lease.Seconds(seconds)})
	})
	if want := n / 250 * 240; len(held) != want {
		t.Fatalf("%d locks, want %d", len(held), want)
	}
	next, later := newShard(limits{queue: n, keys: 2 * n, waiters: n}), now.Add(time.Hour)
	for _, h := range held {
		if tokens[h.Key] != h.Token || h.Lease <= 10*time.Second {
			t.Fatalf("%+v, granted token %d", h, tokens[h.Key])
		}
		next.Load(later, []byte(h.Key), attempt(h.Key).Hash, h.Token, h.Lease, 0)
	}
	slices.SortFunc(held, func(a, b replica.Held) int { return int(a.Lease - b.Lease) })
	for i, h := range held {
		end, want := later.Add(h.Lease), NotHeld
		if i%8 < 4 {
			end, want = end-1, Released
		}
		wantRelease(t, next, end, h.Key, h.Token, want)
	}
}

// A lock that is taken over keeps its grant and its end, also when an extension has made its
// lease one that no client can ask for. Its holder is not known.
func TestLoadKeepsGrantAndEnd(t *testing.T) {
	for _, c := range []struct{ whole, elapsed time.Duration }{
		{20 * time.Second, 5 * time.Second}, {19500 * time.Millisecond, 0}, {250 * time.Second, time.Millisecond},
		{255 * time.Second, time.Second}, {time.Hour, 300 * time.Second},
	} {
		s, a := newShard(limits{queue: 10, keys: 10, waiters: 10}), attempt("k")
		a.Owner, a.Connection = 5, 6
		wantRelease(t, s, start, "k", wantAcquire(t, s, start, a, Granted), Released) // Load will reuse this entry
		s.Load(start, a.Key, a.Hash, 7, c.whole, c.elapsed)
		h, _ := s.Look(start, a.Key, a.Hash, 0, nil)
		if h.Granted != start.Add(-c.elapsed) || h.Deadline != h.Granted.Add(c.whole) || h.Owner != 0 || h.Connection != 0 {
			t.Errorf("%+v: %+v", c, h)
		}
	}
}

func TestPresizeKeepsHeldKeys(t *testing.T) {
	s := newShard(limits{queue: 10, keys: 10, waiters: 10})
	token := wantAcquire(t, s, start, attempt("k"), Granted)
	s.Presize(10_000)
	wantRelease(t, s, start, "k", token, Released)
}

// During a pause no key is granted; afterwards the first waiter of each key gets it.
func TestPause(t *testing.T) {
	for _, resumed := range []bool{false, true} {
		s := newShard(limits{queue: 10, keys: 10, waiters: 10})
		former := attempt("a")
		former.Owner, former.Connection = 5, 6
		wantRelease(t, s, start, "a", wantAcquire(t, s, start, former, Granted), Released)
		end := start.Add(30 * time.Second)
		s.Pause(end, 0)
		once := attempt("a")
		once.WaitSeconds = 0
		wantAcquire(t, s, start, once, TimedOut)
		if s.Keys() != 0 {
			t.Error("an attempt without a wait has left something")
		}
		for i, wait := range []uint8{31, 5, 31} {
			a := attempt("a")
			a.Owner, a.WaitSeconds = uint64(i), wait
			wantAcquire(t, s, start, a, Parked)
		}
		if h, held := s.Look(start, once.Key, once.Hash, 0, nil); !held || h.Granted != 0 || h.Owner != 0 || h.Connection != 0 {
			t.Errorf("held by an unknown client: %v %+v", held, h)
		}
		s.Locks(start, func(key []byte, _ uint64, _ uint32) { t.Errorf("%s would be held after a restart", key) })
		for token := range uint64(10) {
			if token != s.budgets.Tokens.Last() {
				wantRelease(t, s, start, "a", token, NotHeld)
			}
		}
		s.Advance(end - 1)
		if got := outcomes(s); got != "timed_out a 1;" {
			t.Errorf("before the end of the pause: %s", got)
		}
		if resumed {
			s.Resume(end - 1)
		} else {
			s.Advance(end.Add(time.Millisecond))
		}
		if got := outcomes(s); got != "granted a 0;" {
			t.Errorf("after the pause, resumed %v: %s", resumed, got)
		}
		wantAcquire(t, s, end, attempt("b"), Granted)
		wantRelease(t, s, end, "a", s.budgets.Tokens.Last()-1, Released)
		if got := outcomes(s); got != "granted a 2;" {
			t.Errorf("the next: %s", got)
		}
	}
}

// A client that extends its lease during the pause holds its key as before the crash. Nothing is granted
// before the end of the pause nevertheless.
func TestHoldersGoOnAfterACrash(t *testing.T) {
	const former = 100
	newPaused := func() (*Shard, lease.Instant) {
		s := New(Config{MaxWaiters: 10, Budgets: NewBudgets(10, 10), Loops: testLoops, MaxHold: time.Hour}, start)
		s.budgets.Tokens.Reset(former)
		s.Pause(start.Add(60*time.Second), former)
		return s, start.Add(60 * time.Second)
	}
	k := attempt("k")
	extend := func(s *Shard, now lease.Instant, token uint64, seconds uint32, want bool) {
		t.Helper()
		if got := s.Extend(now, k.Key, k.Hash, token, seconds); got != want {
			t.Errorf("an extension by token %d: %v, want %v", token, got, want)
		}
		checkState(t, s)
	}
	for _, waits := range []bool{false, true} {
		for end, seconds := range map[string]uint32{"released": 100, "expired": 10, "after the pause": 100, "resumed": 100} {
			s, pauseEnds := newPaused()
			k.WaitSeconds = 200
			if waits {
				wantAcquire(t, s, start, k, Parked)
			}
			extend(s, start, former+50, seconds, false) // this token was not issued before the crash
			extend(s, start, 0, seconds, false)
			extend(s, start, 50, 3601, false)
			extend(s, start, 50, seconds, true)
			extend(s, start, 40, seconds, false)
			extend(s, start, 60, seconds, true) // granted later than 50
			extend(s, start, 50, seconds, false)
			extend(s, start.Add(time.Second), 60, 3600, false) // MAX_HOLD counts from its first extension
			if h, held := s.Look(start, k.Key, k.Hash, 0, nil); !held || h.Token != 60 || h.Deadline != start.Add(lease.Seconds(seconds)) {
				t.Errorf("%s: held %v: %+v", end, held, h)
			}
			ends := pauseEnds
			switch end {
			case "released":
				wantRelease(t, s, start.Add(time.Second), "k", 60, Released)
				extend(s, start.Add(time.Second), 60, seconds, false) // an old copy
				extend(s, start.Add(time.Second), 70, seconds, false)
			case "resumed":
				s.Resume(start.Add(time.Second))
				fallthrough
			case "after the pause":
				ends = start.Add(lease.Seconds(seconds))
			}
			s.Advance(ends - 1)
			if got := outcomes(s); got != "" {
				t.Errorf("%s, before the end: %s", end, got)
			}
			checkState(t, s)
			s.Advance(ends.Add(time.Millisecond))
			if got := outcomes(s); (got == "granted k 0;") != waits {
				t.Errorf("%s, waiter %v: %s", end, waits, got)
			}
			checkState(t, s)
		}
	}
}

// Extensions during the pause make no keys without limit, also if a client has waited for each key before and releases
// it. After the pause no memory is left of them.
func TestHoldersAfterACrashAreLimited(t *testing.T) {
	for _, released := range []bool{false, true} {
		s := New(Config{MaxWaiters: 10, Budgets: NewBudgets(10, 10), Loops: testLoops, MaxHold: time.Hour}, start)
		s.Pause(start.Add(60*time.Second), 100)
		for i := range 30 {
			k := attempt(fmt.Sprint("k", i))
			if released {
				s.Acquire(start, k)
				s.RemoveWaiters(start, k.Session)
			}
			if got := s.Extend(start, k.Key, k.Hash, 50, 10); got != (i < 20) {
				t.Errorf("released %v: key %d: %v", released, i, got)
			}
			if released {
				s.Release(start, k.Key, k.Hash, 50)
			}
		}
		checkState(t, s)
		for s.Next() != lease.Never {
			s.Advance(s.Next())
		}
		checkEmpty(t, s)
	}
}

// An operator can release a key of an unknown client during the pause. Then the first waiter gets it at once.
func TestUnknownHolderIsReleased(t *testing.T) {
	for _, ended := range []bool{false, true} {
		s := New(Config{MaxWaiters: 10, Budgets: NewBudgets(10, 10), Loops: testLoops, MaxHold: time.Hour}, start)
		s.budgets.Tokens.Reset(100)
		s.Pause(start.Add(60*time.Second), 100)
		k := attempt("k")
		wantAcquire(t, s, start, k, Parked)
		if ended {
			extends(t, s, start, k, 50, 10, true)
			wantRelease(t, s, start, "k", 50, Released)
		}
		h, _ := s.Look(start, k.Key, k.Hash, 0, nil)
		s.ReleaseSet(start, k.Key, k.Hash, nil, h.Token, ByOperator)
		if got := outcomes(s); got != "granted k 0;" {
			t.Errorf("the former holder has released it %v: %s", ended, got)
		}
	}
}

// No token is issued beyond what is reserved, by any number of goroutines.
func TestReservedTokens(t *testing.T) {
	tokens := NewTokens(math.MaxInt64 / 2)
	reserved := tokens.Last() + tokenMargin + 100
	tokens.Reserve(reserved)
	var all [8][]uint64
	done := make(chan int)
	for i := range all {
		go func() {
			for range 1000 {
				if token, ok := tokens.Next(); ok {
					all[i] = append(all[i], token)
				}
			}
			done <- i
		}()
	}
	for range all {
		<-done
	}
	issued := slices.Concat(all[:]...)
	if n := len(issued); n < 100 || n > 100+len(all) || slices.Max(issued) > reserved {
		t.Errorf("%d tokens were issued, up to %d of %d", n, slices.Max(issued), reserved)
	}
	tokens.Reserve(reserved + 10 + uint64(len(all)))
	if token, ok := tokens.Next(); !ok || token <= slices.Max(issued) {
		t.Errorf("token %d, %v after more were reserved", token, ok)
	}
	tokens.Reserve(0)
	if _, ok := tokens.Next(); ok || tokens.Left() != 0 {
		t.Errorf("none is reserved: a token was issued: %v, left: %d", ok, tokens.Left())
	}
	tokens.Reserve(math.MaxUint64)
	if tokens.Reset(maxToken - 1); !canIssue(tokens) || canIssue(tokens) {
		t.Error("the last token is not the last")
	}
}

func canIssue(t *Tokens) bool { _, ok := t.Next(); return ok }
