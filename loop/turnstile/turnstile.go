// Package turnstile bounds the TLS handshakes that use the CPU at once, and admits the newest waiter first.
// When thousands of clients reconnect together, a FIFO queue would reach each client after it has given up.
// Work that is half done can go ahead of the queue, and work that has had its share can go last.
//
// A waiter needs no goroutine and no timer. Thousands of those would fill Go's run queues, ahead of the event loops and Raft.
package turnstile

import (
	"cmp"
	"container/list"
	"sync"
	"time"
)

// checkInterval is how often the waiters are checked. Until then, the connection of a client that has gone counts
// against MAX_CONNECTIONS.
const checkInterval = 500 * time.Millisecond

// Waiter is work that waits for a permit. Its methods run on any goroutine, and must not block.
type Waiter interface {
	// Check returns an error if the waiter no longer wants a permit. It must not call the turnstile.
	Check() error
	// Resume ends the wait: with a permit if err is nil, and otherwise with the error of Check.
	Resume(err error)
}

// Turnstile is a counting semaphore with a LIFO queue. It is safe for concurrent use.
type Turnstile struct {
	mu       sync.Mutex
	free     int
	waiting  list.List // of Waiter; the value of a removed element is nil
	ahead    list.List // likewise; served before waiting
	sweeping bool      // the goroutine of sweep runs
}

// New returns a turnstile with the given number of permits.
func New(permits int) *Turnstile { return &Turnstile{free: permits} }

// Enter requests a permit, and does not block. w.Resume is called exactly once, perhaps before Enter returns.
func (t *Turnstile) Enter(w Waiter) { t.enter(w, t.waiting.PushBack) }

// EnterAhead is like Enter, but w goes before all waiters of Enter, even later ones. The caller must bound how often
// the same work does so.
func (t *Turnstile) EnterAhead(w Waiter) { t.enter(w, t.ahead.PushBack) }

// EnterLast is like Enter, but w goes behind all that wait.
func (t *Turnstile) EnterLast(w Waiter) { t.enter(w, t.waiting.PushFront) }

func (t *Turnstile) enter(w Waiter, push func(any) *list.Element) {
	t.mu.Lock()
	if t.free > 0 {
		t.free--
		t.mu.Unlock()
		w.Resume(nil)
		return
	}
	defer t.mu.Unlock()
	push(w)
	if !t.sweeping {
		t.sweeping = true
		go t.sweep()
	}
}

// Leave releases a permit, to the next waiter that still wants one.
func (t *Turnstile) Leave() {
	for w := t.popOrFreePermit(); w != nil; w = t.popOrFreePermit() {
		err := w.Check()
		w.Resume(err)
		if err == nil {
			return
		}
	}
}

// Waiting returns the number of waiters.
func (t *Turnstile) Waiting() int {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.ahead.Len() + t.waiting.Len()
}

// popOrFreePermit removes the next waiter. If there is none, it frees a permit and returns nil.
func (t *Turnstile) popOrFreePermit() Waiter {
	t.mu.Lock()
	defer t.mu.Unlock()
	next := cmp.Or(t.ahead.Back(), t.waiting.Back())
	if next == nil {
		t.free++
		return nil
	}
	return t.remove(next)
}

// remove takes an element out of the queue. The caller holds mu.
func (t *Turnstile) remove(element *list.Element) Waiter {
	t.ahead.Remove(element) // a list ignores the elements of another
	w := t.waiting.Remove(element).(Waiter)
	element.Value = nil
	return w
}

// sweep periodically dismisses the waiters that no longer want a permit, until the queue is empty. It holds mu for one
// waiter at a time.
func (t *Turnstile) sweep() {
	for {
		time.Sleep(checkInterval)
		elements := t.listOrStopSweeping()
		if len(elements) == 0 {
			return
		}
		for _, element := range elements {
			if w, err := t.removeIfCheckFails(element); err != nil {
				w.Resume(err)
			}
		}
	}
}

func (t *Turnstile) listOrStopSweeping() []*list.Element {
	t.mu.Lock()
	defer t.mu.Unlock()
	elements := make([]*list.Element, 0, t.ahead.Len()+t.waiting.Len())
	for _, queue := range []*list.List{&t.ahead, &t.waiting} {
		for element := queue.Front(); element != nil; element = element.Next() {
			elements = append(elements, element)
		}
	}
	t.sweeping = len(elements) > 0
	return elements
}

func (t *Turnstile) removeIfCheckFails(element *list.Element) (Waiter, error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	w, isQueued := element.Value.(Waiter)
	if !isQueued {
		return nil, nil
	}
	if err := w.Check(); err != nil {
		return t.remove(element), err
	}
	return nil, nil
}
