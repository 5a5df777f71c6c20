// Package inflight keeps a file that hangs, as on an NFS mount without its server, from blocking anything else.
//
// A system call on such a file cannot be canceled, and occupies a thread. So a timeout alone would pile up threads.
// A [Call] has at most one run in flight, and its last result serves meanwhile. [Begin] records which file an access
// waits for, so that the log and the status can name it. The package does no I/O itself.
package inflight

import (
	"sync"
	"time"
)

// Patience is how long [Call.Get] waits. Both ends of a handshake may wait that long within its timeout.
const Patience = 250 * time.Millisecond

// Call runs a function that may hang, in the background and one run at a time. It is safe for concurrent use.
type Call[T any] struct {
	f func() T

	mu    sync.Mutex // never held during a run
	last  T
	began time.Time     // start of the run in flight; zero if there is none
	next  chan struct{} // closed after the next run; nil unless one was asked for
}

// NewCall returns a Call of f, whose result is first until a run has finished.
func NewCall[T any](first T, f func() T) *Call[T] { return &Call[T]{f: f, last: first} }

// Start asks for a run, and returns a channel that is closed after it. The run in flight may have read a file before
// its last change, so it does not count: all who ask meanwhile share the following one.
func (c *Call[T]) Start() <-chan struct{} {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.next == nil {
		c.next = make(chan struct{})
	}
	done := c.next
	if c.began.IsZero() {
		c.runNextLocked()
	}
	return done
}

func (c *Call[T]) runNextLocked() {
	done := c.next
	c.began, c.next = time.Now(), nil
	go func() {
		result := c.f()
		c.mu.Lock()
		defer c.mu.Unlock()
		c.last, c.began = result, time.Time{}
		close(done)
		if c.next != nil {
			c.runNextLocked()
		}
	}()
}

// Get starts a run, and returns its result. If that takes longer than Patience, it returns the last result instead.
// The time counts from the start of the run in flight, so Get does not wait at all while a run hangs.
func (c *Call[T]) Get() T {
	done := c.Start()
	_, age := c.Last()
	select {
	case <-done:
	case <-time.After(Patience - age):
	}
	last, _ := c.Last()
	return last
}

// Last returns the result of the last finished run, and the age of the run in flight, or 0.
func (c *Call[T]) Last() (result T, age time.Duration) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if !c.began.IsZero() {
		age = time.Since(c.began)
	}
	return c.last, age
}
