package history

import (
	"context"
	"slices"
	"sync/atomic"
)

// History events leave an event loop through a ring buffer. An operator can free more keys at once than it holds,
// and none of these events may be dropped. So they go to an unbounded list. The admin endpoint calls Flush after
// each bulk request, which slows the operator and so bounds the list.

// freedKey is the event of a key that an operator has freed.
type freedKey struct {
	ringItem            // the event
	ringPosition uint64 // ring.written when the key was freed, to keep events in order
	older        *freedKey
}

// freedKeys is a lock-free stack with one writer and one reader.
type freedKeys struct{ newest atomic.Pointer[freedKey] }

func (f *freedKeys) push(k *freedKey) {
	for {
		k.older = f.newest.Load()
		if f.newest.CompareAndSwap(k.older, k) {
			return
		}
	}
}

// take empties the list, and returns its keys, oldest first.
func (f *freedKeys) take() (all []*freedKey) {
	for k := f.newest.Swap(nil); k != nil; k = k.older {
		all = append(all, k)
	}
	slices.Reverse(all)
	return all
}

// queuedLog is a Config.Log that drops lines when its queue is full, as a logbuffer.Writer does.
type queuedLog interface {
	WriteReserved(lines []byte) // counts against a separate, larger queue limit
	Flush(ctx context.Context)
}

// Flush collects all pending events, and waits until the log has written them or ctx is done.
func (r *Recorder) Flush(ctx context.Context) {
	r.mu.Lock()
	r.collectLocked()
	r.mu.Unlock()
	if log, ok := r.cfg.Log.(queuedLog); ok {
		log.Flush(ctx)
	}
}
