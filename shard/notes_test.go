package shard

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"ticketing.example/lease"
)

// A cancelled wait gets one note in the history, and sets the key's Hold.GaveUp, if it has lasted a second or more.
// For a set, the note names the key that it waited for.
func TestCancelledWaitIsNotedFromOneSecondOn(t *testing.T) {
	for _, keys := range []string{"b", "a b", "b c"} {
		for _, c := range []struct {
			waited     time.Duration
			wantNotes  []string
			wantGaveUp lease.Instant
		}{
			{waited: time.Second - 1, wantNotes: nil, wantGaveUp: 0},
			{waited: time.Second, wantNotes: []string{"job waited 1s for b"}, wantGaveUp: start.Add(time.Second)},
		} {
			t.Run(fmt.Sprintf("%s after %v", keys, c.waited), func(t *testing.T) {
				o := newObservedNode()
				holder := o.acquire("b", oneHolder, noWait)
				waiter := o.acquire(keys, oneHolder, time.Minute)
				o.advance(c.waited)
				o.cancel(waiter)
				o.cancel(waiter) // a cancel may arrive twice
				if !slices.Equal(o.cancelledWaits, c.wantNotes) {
					t.Errorf("the notes are %q, want %q", o.cancelledWaits, c.wantNotes)
				}
				hold, _ := o.shardOf(holder.Key).Look(o.now, holder.Key, holder.Hash, 0, nil)
				wantEqual(t, "Hold.GaveUp", hold.GaveUp, c.wantGaveUp)
			})
		}
	}
}

// lastNote is an Observer.
type lastNote struct{ Note }

func (l *lastNote) Observe(n Note) { l.Note = n }

func TestWhichShortHoldsAreNotedWithoutKeyGroups(t *testing.T) {
	for name, c := range map[string]struct {
		waited  time.Duration
		isJob   bool
		isNoted bool
	}{
		"a plain one":            {},
		"one after a short wait": {waited: notableDuration - 1},
		"one after a long wait":  {waited: notableDuration, isNoted: true},
		"an unfinished run":      {isJob: true, isNoted: true},
	} {
		s, _ := newListingShard(2)
		a, now := attempt("k"), start.Add(c.waited)
		a.IsJob, a.Wait = c.isJob, time.Minute
		_, token := s.Acquire(start, a)
		if c.waited > 0 {
			s.Acquire(start, a)
			s.Release(now, a.Key, a.Hash, nil, token, ByRelease)
			token = s.Events()[0].Token
		}
		var last lastNote
		s.observer = &last
		s.Release(now, a.Key, a.Hash, nil, token, ByRelease)
		wantEqual(t, "the note of "+name, last.Keys != nil, c.isNoted)
	}
}

func TestEachKeyOfARestoredSetIsInherited(t *testing.T) {
	o := newObservedNode()
	o.shardOf([]byte("a")).Restore(o.now, &Restored{Keys: []byte("a b"), Token: 7, Lease: time.Minute})
	o.advance(0)
	for _, key := range [][]byte{[]byte("a"), []byte("b")} {
		_, hash := byFirstByte{}.Locate(key)
		hold, _ := o.shardOf(key).Look(o.now, key, hash, 0, nil)
		wantEqual(t, "Hold.Inherited of "+string(key), hold.Inherited, true)
	}
}

func TestAdoptedHoldIsNotedAsInherited(t *testing.T) {
	s := newPausedHome("k")
	var last lastNote
	s.observer = &last
	wantAdoption(t, s, oldHold{keys: "k", token: oldToken}, Extended)
	a := s.attemptOn([]byte("k"))
	hold, _ := s.Look(start, a.Key, a.Hash, 0, nil)
	wantEqual(t, "Hold.Inherited", hold.Inherited, true)
	s.Release(start.Add(notableDuration), a.Key, a.Hash, nil, oldToken, ByRelease)
	wantEqual(t, "Note.Inherited", last.Inherited, true)
}
