// Package turnstile bounds the TLS handshakes that compute, and admits the newest waiter first. When
// thousands reconnect at once, a fair queue would reach each client after it has given up, and
// a handshake that is nearly done would queue behind all that have not begun.
package turnstile

import (
	"container/list"
	"os"
	"sync"
	"time"
)

// Turnstile has a number of slots. Any goroutine may call its methods.
type Turnstile struct {
	mu      sync.Mutex
	free    int
	waiting list.List // of chan struct{}, closed to admit
}

// New returns a turnstile with that many free slots.
func New(permits int) *Turnstile { return &Turnstile{free: permits} }

// abandonCheckInterval is how often a waiter checks its client. One that has left counts against
// MAX_CONNECTIONS until then.
const abandonCheckInterval = 500 * time.Millisecond

// Enter waits for a slot until a deadline, or until abandoned returns an error.
func (t *Turnstile) Enter(until time.Time, abandoned func() error) (err error) {
	t.mu.Lock()
	if t.free > 0 {
		t.free--
		t.mu.Unlock()
		return nil
	}
	admitted := make(chan struct{})
	element := t.waiting.PushBack(admitted)
	t.mu.Unlock()
	for err == nil {
		select {
		case <-admitted:
			if err = abandoned(); err == nil {
				return nil
			}
		case <-time.After(min(abandonCheckInterval, time.Until(until))):
			if err = abandoned(); !time.Now().Before(until) {
				err = os.ErrDeadlineExceeded
			}
		}
	}
	t.mu.Lock()
	t.waiting.Remove(element)
	t.mu.Unlock()
	select {
	case <-admitted:
		t.Leave()
	default:
	}
	return err
}

// Leave returns a slot.
func (t *Turnstile) Leave() {
	t.mu.Lock()
	defer t.mu.Unlock()
	if newest := t.waiting.Back(); newest != nil {
		close(t.waiting.Remove(newest).(chan struct{}))
	} else {
		t.free++
	}
}
