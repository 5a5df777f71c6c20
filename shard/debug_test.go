//go:build debug

package shard

import "testing"

func TestDebugBites(t *testing.T) {
	for name, second := range map[string]func(*Shard, Session){
		"park":  func(s *Shard, who Session) { a := attempt("k"); a.Session = who; s.Acquire(start, a) },
		"leave": func(s *Shard, who Session) { s.RemoveWaiters(start, who) },
	} {
		s := newShard(limits{queue: 10, keys: 10, waiters: 10})
		wantAcquire(t, s, start, attempt("k"), Granted)
		wantAcquire(t, s, start, attempt("k"), Parked)
		func() {
			defer func() {
				if recover() == nil {
					t.Errorf("%s of a slot's next user, whose former never left, did not panic", name)
				}
			}()
			second(s, Session{Gen: 1})
		}()
	}
}
