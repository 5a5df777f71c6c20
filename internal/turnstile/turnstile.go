// Package turnstile bounds the TLS handshakes that use the CPU at once, and admits the newest waiter first.
// When thousands of clients reconnect together, a FIFO queue would reach each client after it has given up,
// and a handshake that is nearly done would queue behind all that have not begun.
package turnstile

import (
	"container/list"
	"os"
	"sync"
	"time"
)

// Turnstile is a counting semaphore with a LIFO queue. It is safe for concurrent use.
type Turnstile struct {
	mu      sync.Mutex
	free    int
	waiting list.List // one chan struct{} per waiter, closed to admit it
}

// New returns a turnstile with the given number of permits.
func New(permits int) *Turnstile { return &Turnstile{free: permits} }

// abandonCheckInterval is how often a waiter checks whether its client has disconnected. Until it notices, the
// connection counts against MAX_CONNECTIONS.
const abandonCheckInterval = 500 * time.Millisecond

// Enter acquires a permit. It gives up at the deadline until, or when abandoned returns an error.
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
	case <-admitted: // a permit arrived while giving up, so pass it on
		t.Leave()
	default:
	}
	return err
}

// Leave releases a permit, to the newest waiter if there is one.
func (t *Turnstile) Leave() {
	t.mu.Lock()
	defer t.mu.Unlock()
	if newest := t.waiting.Back(); newest != nil {
		close(t.waiting.Remove(newest).(chan struct{}))
	} else {
		t.free++
	}
}

// Waiting returns the number of waiters.
func (t *Turnstile) Waiting() int {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.waiting.Len()
}
