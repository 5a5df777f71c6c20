package shard

import (
	"math"
	"math/rand/v2"
	"testing"
	"time"

	"ticketing.example/lease"
)

func newExtending(maxHold time.Duration) *Shard {
	return New(Config{MaxWaiters: 10, Budgets: NewBudgets(100, 100), Loops: 1, MaxHold: maxHold}, start)
}

func extends(t *testing.T, s *Shard, now lease.Instant, a *Attempt, token uint64, seconds uint32, want bool) {
	t.Helper()
	if got := s.Extend(now, a.Key, a.Hash, token, seconds); got != want {
		t.Errorf("extend by %d s, %v after the start: %v, want %v", seconds, now.Sub(start), got, want)
	}
}

// A lease ends when the last extension said, to the nanosecond, later or earlier than
// before. The waiter behind it gets the key then.
func TestExtend(t *testing.T) {
	for _, seconds := range []uint32{1, 19, 20, 250, 251, 3600} {
		s, a := newExtending(time.Hour+5*time.Second), attempt("k")
		token := wantAcquire(t, s, start, a, Granted)
		now := start.Add(5*time.Second + 123)
		if seconds == 3600 {
			now -= 123
		}
		extends(t, s, now, a, token+1, seconds, false)
		extends(t, s, now, attempt("other"), token, seconds, false)
		extends(t, s, now, a, token, 0, false)
		extends(t, s, now, a, token, seconds, true)
		end := now.Add(lease.Seconds(seconds))
		saved := uint32(0)
		s.Locks(now+1, func(_ []byte, _ uint64, left uint32) { saved = left })
		if saved != seconds {
			t.Errorf("%d s: after a restart the lease would be %d s", seconds, saved)
		}
		wantAcquire(t, s, end-1, attempt("k"), Parked)
		if s.Advance(end - 1); outcomes(s) != "" {
			t.Errorf("%d s: handed over too early", seconds)
		}
		if s.Advance(end.Add(tick)); outcomes(s) != "granted k 0;" {
			t.Errorf("%d s: not handed over", seconds)
		}
		extends(t, s, end.Add(tick), a, token, 1, false)
	}
}

// The end of a lease that is made earlier wakes the shard in time for those that wait.
func TestExtendToAnEarlierEnd(t *testing.T) {
	s, a := newExtending(time.Hour), attempt("k")
	token := wantAcquire(t, s, start, a, Granted)
	wantAcquire(t, s, start, attempt("k"), Parked)
	extends(t, s, start, a, token, 2, true)
	if next := s.Next(); next > start.Add(2*time.Second+tick) {
		t.Errorf("the shard sleeps for %v", next.Sub(start))
	}
}

// A short renewal leaves a long lease as it is, which the pause after a crash would not cover.
// Its change makes the answer wait for the write of that lease.
func TestRenewalKeepsAHoldStored(t *testing.T) {
	s, a := newExtending(24*time.Hour), attempt("k")
	token := wantAcquire(t, s, start, a, Granted)
	end := start.Add(time.Hour)
	for _, step := range []struct {
		after time.Duration
		x     Extension
		want  lease.Instant // the stored deadline
	}{
		{0, Extension{Seconds: 3600, Store: true}, end},
		{time.Second, Extension{Seconds: 30, Renew: true}, end},
		{3570*time.Second - 1, Extension{Seconds: 30, Renew: true}, end},
		{3570 * time.Second, Extension{Seconds: 30, Renew: true}, 0}, // now the pause covers it
	} {
		step.x.Attempt, step.x.Token, step.x.Level2 = *a, token, true
		outcome := s.ExtendWith(start.Add(step.after), &step.x)
		if changes := s.TakeChanges(); outcome != Extended || len(changes) != 1 || changes[0].Deadline != step.want {
			t.Errorf("after %v: %v with %+v, want the deadline %v", step.after, outcome, changes, step.want)
		}
	}
}

// MaxHold counts from the grant, over all extensions and a change of the leader.
func TestMaxHold(t *testing.T) {
	const most = 600 * time.Second
	s, a := newExtending(most), attempt("k")
	token := wantAcquire(t, s, start, a, Granted)
	for now := start; now < start.Add(most-10*time.Second); now = now.Add(10 * time.Second) {
		extends(t, s, now, a, token, 20, true)
	}
	now := start.Add(most - 10*time.Second)
	extends(t, s, now, a, token, 11, false)
	extends(t, s, now+1, a, token, 10, false)
	extends(t, s, now, a, token, 10, true)
	extends(t, s, now, a, token, math.MaxUint32, false)

	next := newExtending(most)
	next.Load(start, a.Key, a.Hash, token, most-time.Second/2, 300*time.Second)
	extends(t, next, start, a, token, 301, false)
	extends(t, next, start, a, token, 300, true)

	off := newExtending(0)
	extends(t, off, start, a, wantAcquire(t, off, start, a, Granted), 1, false)
}

// A million races between extension, release and expiry, each within a nanosecond of
// the end of the lease: no early end, no late end, never a second holder.
func TestExtensionRaces(t *testing.T) {
	s, a := newExtending(10*time.Second), attempt("k")
	random := rand.New(rand.NewPCG(1, 18))
	now, granted, end, token := start, lease.Instant(0), lease.Instant(0), uint64(0) // the key is held until end
	a.WaitSeconds, a.LeaseSeconds = 0, 3
	counts := map[string]int{}
	for range 1_000_000 {
		switch random.IntN(4) {
		case 0:
		case 1:
			now = now.Add(time.Duration(random.IntN(int(time.Second))))
		default:
			now = max(now, end.Add(time.Duration(random.IntN(3)-1)))
		}
		held := now < end
		switch random.IntN(4) {
		case 0:
			if got := s.Release(now, a.Key, a.Hash, token); got != held {
				t.Fatalf("release %v before the end: %v", end.Sub(now), got)
			}
			if held {
				end = now
				counts["released"]++
			}
		case 1:
			outcome, next := s.Acquire(now, a)
			if (outcome == Granted) == held {
				t.Fatalf("acquire %v before the end: %v", end.Sub(now), outcome)
			}
			if !held {
				granted, end, token = now, now.Add(3*time.Second), next
				counts["granted"]++
			}
		default:
			seconds := 1 + random.Uint32N(4)
			to := now.Add(lease.Seconds(seconds))
			want := held && to <= granted.Add(10*time.Second)
			if got := s.Extend(now, a.Key, a.Hash, token, seconds); got != want {
				t.Fatalf("extend %v before the end, %v after the grant, by %d s: %v", end.Sub(now), now.Sub(granted), seconds, got)
			}
			if want {
				end = to
				counts["extended"]++
			}
		}
	}
	for what, n := range counts {
		if n < 10_000 {
			t.Errorf("only %d times %s", n, what)
		}
	}
}

func TestWhichExtensionIsAPeriodicRenewal(t *testing.T) {
	for name, c := range map[string]struct {
		left        time.Duration
		renew, keep bool
		otherLease  uint8
		want        int
	}{
		"a renewal with 5 s left": {left: 5 * time.Second, renew: true, otherLease: 250, want: 1},
		"one with less":           {left: 5*time.Second - 1, renew: true, otherLease: 250},
		"one beside an expiry":    {left: 5 * time.Second, renew: true, otherLease: 1},
		"an explicit extension":   {left: 20 * time.Second, otherLease: 250},
		"a keep":                  {left: 20 * time.Second, keep: true, otherLease: 250},
	} {
		s := New(Config{MaxWaiters: 1, Budgets: NewBudgets(10, 10), Loops: 1, Journal: true, MaxHold: time.Hour}, start)
		wantAcquire(t, s, start, &Attempt{Key: []byte("other"), LeaseSeconds: c.otherLease}, Granted)
		x := Extension{Attempt: *attempt("k"), Token: wantAcquire(t, s, start, attempt("k"), Granted), Seconds: 30, Level2: true}
		s.Confirm(start, s.Grants())
		s.ExtendWith(start, &x)
		s.TakeRecords(nil)
		x.Renew, x.Keep = c.renew, c.keep
		if o := s.ExtendWith(start.Add(30*time.Second-c.left), &x); o != Extended || s.PeriodicRenewals() != c.want {
			t.Errorf("%s: %v, and %d periodic renewals", name, o, s.PeriodicRenewals())
		}
	}
}
