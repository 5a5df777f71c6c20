package history

import (
	"context"
	"slices"
	"sync/atomic"
)

// An operator can free more keys in one turn than a ring holds, and each must be recorded. So
// their events pass the ring in a list that grows. Flush bounds it, by slowing the operator.

// freedKey is the event of a key that an operator has freed.
type freedKey struct {
	slot
	ringPosition uint64 // the ring's written at that time
	older        *freedKey
}

// freedKeys has one writer and one reader, and neither waits for the other.
type freedKeys struct{ newest atomic.Pointer[freedKey] }

func (f *freedKeys) push(k *freedKey) {
	for {
		if k.older = f.newest.Load(); f.newest.CompareAndSwap(k.older, k) {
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
	WriteReserved(lines []byte)
	Flush(ctx context.Context)
}

// Flush records what the loops have noted, and waits until the log has it or ctx is done.
func (r *Recorder) Flush(ctx context.Context) {
	r.mu.Lock()
	r.collectLocked()
	r.mu.Unlock()
	if log, ok := r.cfg.Log.(queuedLog); ok {
		log.Flush(ctx)
	}
}
