package loop

import (
	"bytes"
	"hash/maphash"
	"iter"
	"sync"
	"sync/atomic"

	"ticketing.example/internal/statedir"
	"ticketing.example/shard"
)

// pendingEnds has the keys of holds that are no longer stored, but still on disk. A crash of the host would bring such
// a hold back, and the key's next holder would then fail to renew. So that key's grant waits for the write (diskqueue.go).
//
// All loops share it, because a set's keys have other shards than its hold. A loop submits an end before the mail
// that frees those keys, so it is here before they can be granted.
type pendingEnds struct {
	seed   maphash.Seed
	count  atomic.Int64 // the ends that no write has finished with
	writes sync.Map     // by the hash of a key, the number of the write with its latest end; a collision only delays a grant
}

func (e *pendingEnds) hashes(keys []byte) iter.Seq[uint64] {
	return func(yield func(uint64) bool) {
		for key := range bytes.SplitSeq(keys, []byte{' '}) {
			if !yield(maphash.Bytes(e.seed, key)) {
				return
			}
		}
	}
}

// add notes the ends among the changes that a write will take.
func (e *pendingEnds) add(write uint64, changes []shard.Change) {
	for i := range changes {
		if c := &changes[i]; c.Deadline == 0 {
			e.count.Add(1)
			for hash := range e.hashes(c.Keys) {
				e.writes.Store(hash, write)
			}
		}
	}
}

// remove forgets the ends of a write that has returned. If it has failed, no grant waits until another has succeeded,
// and that includes these ends.
func (e *pendingEnds) remove(write uint64, changes []statedir.Lease) {
	for i := range changes {
		if c := &changes[i]; c.Expires == 0 {
			for hash := range e.hashes(c.Key) {
				e.writes.CompareAndDelete(hash, write)
			}
			e.count.Add(-1)
		}
	}
}

// lastWrite returns the number of the write that a grant of these keys waits for, or 0.
func (e *pendingEnds) lastWrite(keys []byte) (last uint64) {
	for hash := range e.hashes(keys) {
		if write, ok := e.writes.Load(hash); ok {
			last = max(last, write.(uint64))
		}
	}
	return last
}
