//go:build debug

package shard

import "testing"

// A session's waiters must be removed before the next session uses its slot. A debug build panics if they were not.
func TestDebugBuildPanicsIfASlotIsReusedWhileItsWaiterIsQueued(t *testing.T) {
	nextSession := Session{Gen: 1} // in the slot of the zero Session, which attempt uses
	for name, command := range map[string]func(*Shard){
		"Acquire": func(s *Shard) {
			a := attempt("k")
			a.Session = nextSession
			s.Acquire(start, a)
		},
		"RemoveWaiters": func(s *Shard) { s.RemoveWaiters(start, nextSession) },
	} {
		t.Run(name, func(t *testing.T) {
			s := newShard(limits{queue: 10, keys: 10, waiters: 10})
			wantAcquire(t, s, start, attempt("k"), Granted)
			wantAcquire(t, s, start, attempt("k"), Parked)
			wantPanic(t, name+" for the slot's next session", func() { command(s) })
		})
	}
}
