package gateway

import (
	"bytes"
	"strings"
	"sync"

	"ticketing.example/codec"
)

// While an acquire waits, the Go client periodically sends a probe: a release of token 0 for the same key.
// A reply before the grant shows that the lease had not begun, so the client counts the lease from when it sent
// the probe (client rules §2.11). The interval is a tenth to a third of the lease.
//
// A probe costs the leader as much as any request, so it goes through its user's queue of acquires
// (queue.go). Delaying it is safe: the client only underestimates its lease.

// waitingUsers maps each key or key set to the user that most recently began to wait for it. Probes for those
// keys are charged to that user.
type waitingUsers struct {
	mu     sync.Mutex
	byKeys map[string]waitingUser
}

type waitingUser struct {
	user     string
	requests int // waiting requests of all users
}

// add registers a waiting request until done is called.
func (a *waitingUsers) add(req *request) (done func()) {
	keys := strings.Join(req.keys, " ")
	a.mu.Lock()
	defer a.mu.Unlock()
	a.byKeys[keys] = waitingUser{req.user(), a.byKeys[keys].requests + 1}
	return func() {
		a.mu.Lock()
		defer a.mu.Unlock()
		if w := a.byKeys[keys]; w.requests > 1 {
			a.byKeys[keys] = waitingUser{w.user, w.requests - 1}
		} else {
			delete(a.byKeys, keys)
		}
	}
}

func (a *waitingUsers) userOf(keys []byte) (user string, ok bool) {
	a.mu.Lock()
	defer a.mu.Unlock()
	w, ok := a.byKeys[string(keys)]
	return w.user, ok
}

// queueProbe takes over a probe frame, and sends it once its user's queue admits it. It returns false for a
// frame that the caller must send itself.
func (c *attributingConn) queueProbe(command *codec.Command, frame []byte) bool {
	if command.Verb != codec.VerbRelease || command.Token != 0 {
		return false
	}
	user, ok := c.g.waitingUsers.userOf(command.Keys)
	if !ok {
		return false
	}
	first, _, _ := strings.Cut(string(command.Keys), " ")
	frame = bytes.Clone(frame)
	go func() {
		// enter takes a permit of the queue. Only the Go client sees the reply, so queue.reclaim returns the permit.
		if _, err := c.g.acquires.enter(c.ctx, user, first, seconds(codec.MaxLongWait)); err == nil {
			c.lock()
			defer c.unlock()
			_, _ = c.Conn.Write(frame) // the client's reader detects a broken connection
		}
	}()
	return true
}
