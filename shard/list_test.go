package shard

import (
	"encoding/binary"
	"testing"
	"time"

	"ticketing.example/lease"
)

// connectionOf is the connection that the attempts of an owner come from in tests.
func connectionOf(owner uint64) uint32 { return uint32(owner) + 1000 }

// compareList holds what operators see against the model.
func (r *runner) compareList() {
	r.Helper()
	listed := map[string]bool{}
	for from, begun := uint32(0), false; !begun || from != 0; begun = true {
		from = r.shard.List(r.now, from, 1+r.checks%3, func(h *Hold) {
			key := string(h.Key)
			k := r.model.keys[key]
			if k == nil || listed[key] {
				r.Fatalf("%.4s is listed: %+v", key, *h)
			}
			listed[key] = true
			var first lease.Instant
			if len(k.queue) > 0 {
				first = k.queue[0].since
			}
			if h.Deadline != k.ends || h.Waiters != len(k.queue) || h.WaitingSince != first {
				r.Fatalf("%.4s is listed as %+v, not as %+v", key, *h, *k)
			}
			if k.lease == 0 { // an unknown client holds the key
				if h.Granted != 0 || h.Connection != 0 || h.Owner != 0 {
					r.Fatalf("%.4s is listed as %+v, and its holder is not known", key, *h)
				}
				return
			}
			if h.Token != k.token || h.Granted != k.ends.Add(-k.lease) {
				r.Fatalf("%.4s is listed as %+v, not as %+v", key, *h, *k)
			}
			if h.Connection != 0 && (h.OwnerLost || h.Owner != r.holders[h.Token] || h.Connection != connectionOf(h.Owner)) {
				r.Fatalf("%.4s is listed as %+v, and %d holds it", key, *h, r.holders[h.Token])
			}
			if h.Connection == 0 && r.model.loaded == 0 {
				r.Fatalf("%.4s is listed without a holder: %+v", key, *h)
			}
		})
	}
	for key, k := range r.model.keys {
		if k.ends > r.now && k.ends < lease.Never && !listed[key] {
			r.Fatalf("%.4s is not listed: %+v", key, *k)
		}
	}
}

// TestLook sees a key with its queue, up to a number of waiters.
func TestLook(t *testing.T) {
	s := newShard(limits{queue: 100, keys: 100, waiters: 100})
	key := []byte("deploy")
	for n := range 5 {
		a := Attempt{Key: key, Hash: 7, Owner: 1<<40 + uint64(n), Connection: uint32(n + 1), WaitSeconds: 10, LeaseSeconds: 20}
		s.Acquire(start.Add(time.Duration(n)*time.Second), &a)
	}
	now := start.Add(5 * time.Second)
	for _, most := range []int{0, 3, 4, 100} {
		var queue []Waiting
		h, held := s.Look(now, key, 7, most, func(w *Waiting) { queue = append(queue, *w) })
		if !held || h.Owner != 1<<40 || h.Connection != 1 || h.Waiters != 4 || h.WaitingSince != start.Add(time.Second) {
			t.Errorf("%v %+v", held, h)
		}
		if len(queue) != min(most, 4) {
			t.Fatalf("%d waiters of %d", len(queue), most)
		}
		for n, w := range queue {
			since := start.Add(time.Duration(n+1) * time.Second)
			if want := (Waiting{1<<40 + uint64(n+1), uint32(n + 2), since, since.Add(10 * time.Second), "", 0}); w != want {
				t.Errorf("waiter %d: %+v, want %+v", n, w, want)
			}
		}
	}
	if _, held := s.Look(now, []byte("other"), 7, 1, nil); held {
		t.Error("a free key is held")
	}
	if _, held := s.Look(start.Add(20*time.Second), key, 7, 0, nil); held {
		t.Error("a key is held at the end of its lease")
	}
}

// TestGaveUp sees that clients wanted a key that no longer wait for it, as long as no other does.
func TestGaveUp(t *testing.T) {
	s := newShard(limits{queue: 100, keys: 100, waiters: 100})
	key := []byte("deploy")
	now := start
	ask := func(after time.Duration, wait uint8) uint64 {
		now = now.Add(after)
		_, token := s.Acquire(now, &Attempt{Key: key, Hash: 7, WaitSeconds: wait, LeaseSeconds: 200})
		return token
	}
	see := func(what string, want lease.Instant) {
		t.Helper()
		h, _ := s.Look(now, key, 7, 0, nil)
		if late := want.Sub(h.GaveUp); (h.GaveUp == 0) != (want == 0) || late < 0 || late > 1100*time.Millisecond {
			t.Errorf("%s: refused at %d, want %d", what, h.GaveUp, want)
		}
		checkState(t, s)
	}
	token := ask(0, 0)
	see("no client asked", 0)
	ask(10*time.Second, 0)
	see("refused once", now)
	ask(20*time.Second, 0)
	see("refused twice", now)
	ask(time.Second, 30)
	ask(time.Second, 0)
	see("another client waits", 0)
	now = now.Add(30 * time.Second)
	s.Advance(now)
	s.ClearEvents()
	see("it has given up", now.Add(-time.Second))
	ask(time.Second, 0)
	see("refused again", now)
	ask(10*time.Second, 30)
	now = now.Add(10 * time.Second)
	s.RemoveWaiters(now, Session{})
	see("its connection has ended", now)
	s.Release(now, key, 7, token)
	ask(0, 0)
	see("another hold", 0)
}

// BenchmarkList reads a batch of the list of a million held keys. It must not hold a loop up.
func BenchmarkList(b *testing.B) {
	s := newBench()
	s.hold(1_000_000)
	report := reportCPU(b)
	from := uint32(0)
	for b.Loop() {
		from = s.List(s.now, from, ListPiece, func(h *Hold) { s.fetched += binary.LittleEndian.Uint64(h.Key) })
	}
	report()
}
