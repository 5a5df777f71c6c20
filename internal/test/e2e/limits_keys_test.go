package e2e

import (
	"fmt"
	"testing"
	"time"
)

// TestMaxKeys: new keys are admitted up to 90 % of the limit and again below
// 75 %. Keys that are held already, and releases, are not concerned.
func TestMaxKeys(t *testing.T) {
	for _, limit := range []int{1, 2, 3, 4, 10, 100} {
		t.Run(fmt.Sprint(limit), func(t *testing.T) {
			onLoops(t, func(t *testing.T, s *server) {
				closes, opens := closesAt(limit), opensAt(limit)
				p := s.dial(t)
				type held struct {
					key   string
					token uint64
				}
				var all []held
				next := 0
				var taken time.Time // the last key
				take := func() {
					t.Helper()
					key := fmt.Sprint("k", next)
					next++
					taken = time.Now()
					all = append(all, held{key, p.lock(key, 250)})
				}
				full := func() {
					t.Helper()
					for _, wait := range []byte{0, 250} {
						o, key := newOwner(), fmt.Sprint("k", next)
						p.send(acquire(o, wait, 250, key))
						r, err := p.next()
						if r.is('A', o, key) && r.at.Sub(taken) > 2*time.Second {
							p.unlock(r.token, key) // after 2 s new keys are admitted below 90 %
						} else if err != nil || !r.is('B', o, key) {
							t.Fatalf("got %v, %v, want B", r, err)
						}
					}
					p.refused('T', 0, all[0].key)
					p.send(release(1, fmt.Sprint("k", next)))
					p.expect('N', 1, fmt.Sprint("k", next))
				}
				for range 3 {
					for len(all) < closes {
						take()
					}
					for len(all) > opens && len(all) > 0 {
						full()
						// A hand-over keeps the key: it needs no admission.
						o := p.queue(250, 250, all[0].key)
						p.send(release(all[0].token, all[0].key))
						rs := p.collect(2)
						if rs[0].op != 'A' {
							rs[0], rs[1] = rs[1], rs[0]
						}
						if !rs[0].is('A', o, all[0].key) {
							t.Fatalf("got %v", rs)
						}
						full()
						p.unlock(rs[0].token, all[0].key)
						all = all[1:]
					}
					take() // open again
				}
			}, fmt.Sprint("MAX_KEYS=", limit))
		})
	}
}

// TestBusyKeysDoNotKeepOthersOut: a use that stays between 75 % and 90 % after a
// peak does not refuse new keys for ever.
func TestBusyKeysDoNotKeepOthersOut(t *testing.T) {
	onLoopsParallel(t, func(t *testing.T, s *server) {
		p := s.dial(t)
		var tokens []uint64
		var closed time.Time // not before
		for i := range 90 {
			closed = time.Now()
			tokens = append(tokens, p.lock(fmt.Sprint("k", i), 250))
		}
		for i := range 10 {
			p.unlock(tokens[i], fmt.Sprint("k", i))
		}
		await(t, "a new key is granted", func() bool {
			o := newOwner()
			p.send(acquire(o, 0, 250, "new"))
			r, err := p.next()
			if err != nil || !r.is('A', o, "new") && !r.is('B', o, "new") {
				t.Fatalf("got %v, %v", r, err)
			}
			if after := r.at.Sub(closed); r.op == 'A' && after < 2*time.Second {
				t.Fatalf("granted %v after the peak", after)
			}
			return r.op == 'A'
		})
	}, "MAX_KEYS=100")
}

// TestExpiredKeysMakeRoom: keys whose lease ended, which no client asks for
// again, are given back by the sweep.
func TestExpiredKeysMakeRoom(t *testing.T) {
	onLoopsParallel(t, func(t *testing.T, s *server) {
		p := s.dial(t)
		var b []byte
		for i := range 90 {
			b = append(b, acquire(newOwner(), 0, 3, fmt.Sprint("k", i))...)
		}
		begin := time.Now()
		p.send(b)
		p.collect(90)
		for {
			o := newOwner()
			p.send(acquire(o, 0, 250, "new"))
			r, err := p.next()
			if err != nil || !r.is('A', o, "new") && !r.is('B', o, "new") {
				t.Fatalf("got %v, %v", r, err)
			}
			if r.op == 'A' {
				if after := r.at.Sub(begin); after < 3*time.Second {
					t.Fatalf("granted %v after the leases of 3 s began", after)
				}
				break
			}
			if time.Since(begin) > waitTimeout {
				t.Fatal("no expired key was given back")
			}
			time.Sleep(20 * time.Millisecond)
		}
		s.awaitMetrics(t, samples{"ticketing_keys": 1})
	}, "MAX_KEYS=100")
}
