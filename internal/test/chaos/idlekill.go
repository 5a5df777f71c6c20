package chaos

import (
	"context"
	"fmt"
	"sync/atomic"
	"time"

	"ticketing.example/codec"
	"ticketing.example/internal/test/chaos/history"
)

// idleFaults need a single node without load, because they must know whether a key is held.
var idleFaults = []fault{{name: "idle kill", single: true, inject: idleKill}}

// flickerLease is the lease of the lock that idleKill takes and releases, in seconds.
const flickerLease = 3

// flickerEnd is what the client of idleKill knew when the node was killed. It is zero if a request was in flight.
type flickerEnd struct {
	held      string    // the key that it holds
	heldUntil time.Time // the earliest expiry of that lease
	isIdle    bool      // its last release was answered
}

// idleKill kills a single node that holds one key or none. The next start must pause if a key is held, and else not.
func idleKill(ctx context.Context, n *nemesis) (string, func() error, error) {
	ctx = context.WithoutCancel(ctx)
	m := n.any()
	s, err := connect(ctx, m)
	if err != nil {
		return "", nil, err
	}
	defer s.conn.Close()
	var killed atomic.Bool
	ended := make(chan flickerEnd)
	go func() { ended <- s.flicker(&killed) }()
	n.sleep(ctx, n.between(20*time.Millisecond, 100*time.Millisecond))
	killed.Store(true)
	m.kill()
	end := <-ended
	if err := m.start(ctx); err != nil {
		return "", nil, err
	}
	switch {
	case end.held != "":
		r, err := acquireAt(ctx, m, end.held)
		if err == nil && r.Op == codec.OpGranted && time.Now().Before(end.heldUntil) {
			n.found = append(n.found, history.Violation{Check: "idle", What: end.held + " was held at a crash, and is granted again within its lease"})
		}
		return end.held + " is held", nil, nil
	case end.isIdle:
		if !n.grants(ctx) && !n.busy { // on a busy machine, the kill can interrupt a write of the state
			n.problem("no key was held at a crash, but none is granted")
		}
		return "no key is held", nil, nil
	}
	return "a request is in flight", nil, nil
}

// flicker acquires and releases one key after another, until killed is set.
func (s *sentinel) flicker(killed *atomic.Bool) flickerEnd {
	for i := 0; ; i++ {
		key, sent := fmt.Sprint("flicker", i), time.Now()
		s.conn.Write(codec.AppendAcquire(nil, 1, 0, flickerLease, key))
		grant, err := s.read()
		if err != nil || grant.Op != codec.OpGranted {
			return flickerEnd{}
		}
		time.Sleep(time.Millisecond)
		if killed.Load() {
			return flickerEnd{held: key, heldUntil: sent.Add(flickerLease * time.Second)}
		}
		s.conn.Write(codec.AppendRelease(nil, grant.Token, key))
		if r, err := s.read(); err != nil || r.Op != codec.OpReleased {
			return flickerEnd{}
		}
		time.Sleep(time.Millisecond)
		if killed.Load() {
			return flickerEnd{isIdle: true}
		}
	}
}
