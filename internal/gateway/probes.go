package gateway

import (
	"bytes"
	"strings"
	"sync"

	"ticketing.example/codec"
)

// The client probes each key that requests wait for, three times per lease (client rules §2.11). To the
// leader a probe is a request like any other, so it queues as its user's acquires do. A late probe is
// safe: a grant then counts from an earlier instant.

// waitingUsers has the user that last began to wait for each key or set.
type waitingUsers struct {
	mu     sync.Mutex
	byKeys map[string]waitingUser
}

type waitingUser struct {
	user     string
	requests int
}

// add notes a waiting request until done is called.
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

// queueProbe sends a probe when it is its user's turn. It reports false if the frame is to be sent now.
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
		// The queue does not see the reply, so watch takes the place back.
		if _, err := c.g.acquires.enter(c.ctx, user, first, seconds(codec.MaxLongWait)); err == nil {
			c.lock()
			defer c.unlock()
			_, _ = c.Conn.Write(frame) // the client's reader finds out about a broken connection
		}
	}()
	return true
}
