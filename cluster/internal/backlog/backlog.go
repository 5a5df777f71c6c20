// Package backlog is the queue of a node's log writes that are not on disk yet. It decides what one sync covers, and
// keeps the messages that must wait for it.
//
// The Raft core (cluster/core) fills the queue, and its caller takes one write at a time to the disk. Like the core,
// the package is pure and belongs to one goroutine, so the simulation runs it too.
package backlog

import (
	"slices"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"
)

// entryOverhead is about how many bytes of memory an entry takes beside its data.
const entryOverhead = 256

// Mark says how far a disk has got.
type Mark struct {
	Term   uint64
	Index  uint64 // the last index of the log
	Commit uint64
}

// Write is what one sync covers. The disk gets its fields in their order, so a crash leaves a prefix of them. Once
// Next has returned it, any goroutine may read those fields.
type Write struct {
	Snapshot  *raftpb.Snapshot // nil if there is none
	Entries   []*raftpb.Entry
	HardState *raftpb.HardState // nil if it is unchanged

	// OnlyCommit means that the log gets nothing but a commit index, which etcd's WAL does not sync by itself.
	OnlyCommit bool

	lastIndex uint64 // the end of the log after this write
	bytes     int
	held      []*raftpb.Message
	callbacks []func()
}

// Queue holds the writes in the order in which they must become durable. The zero value needs a Reset.
type Queue struct {
	writes   []*Write // oldest first
	inFlight bool     // Next has returned writes[0], so it must not change
	bytes    int

	deferred  *raftpb.HardState // a hard state that is in no write yet, or nil; between calls, only its commit index is new
	lastIndex uint64            // the end of the log after all writes

	syncedState *raftpb.HardState
	syncedIndex uint64
}

// Reset empties the queue, for a disk with this hard state and last index.
func (q *Queue) Reset(hard *raftpb.HardState, lastIndex uint64) {
	*q = Queue{lastIndex: lastIndex, syncedState: hard, syncedIndex: lastIndex}
}

// Durable returns what is known to be on disk.
func (q *Queue) Durable() Mark {
	return Mark{Term: q.syncedState.GetTerm(), Index: q.syncedIndex, Commit: q.syncedState.GetCommit()}
}

// Empty reports whether no write is queued or in flight.
func (q *Queue) Empty() bool { return len(q.writes) == 0 }

// Bytes returns about how much memory the writes take.
func (q *Queue) Bytes() int { return q.bytes }

// Add queues what a raft.Ready has for the disk. A hard state that only advances the commit index waits for the next write.
func (q *Queue) Add(snapshot *raftpb.Snapshot, entries []*raftpb.Entry, hard *raftpb.HardState, mustSync bool) {
	if !raft.IsEmptyHardState(hard) {
		q.deferred = hard
	}
	if !raft.IsEmptySnap(snapshot) {
		q.addSnapshot(snapshot, hard)
	}
	if len(entries) > 0 {
		q.addEntries(entries)
	}
	if mustSync {
		q.QueueHardState()
	}
}

// addSnapshot gives a snapshot a write of its own. A restart ignores a snapshot until the commit index has reached
// it, and entries that were written in between would then follow a gap.
func (q *Queue) addSnapshot(s *raftpb.Snapshot, hard *raftpb.HardState) {
	q.lastIndex = s.GetMetadata().GetIndex()
	w := &Write{Snapshot: s, lastIndex: q.lastIndex, bytes: len(s.GetData())}
	w.HardState = &raftpb.HardState{Term: new(hard.GetTerm()), Vote: new(hard.GetVote()), Commit: new(q.lastIndex)}
	if hard.GetCommit() == q.lastIndex {
		q.deferred = nil
	}
	q.writes = append(q.writes, w)
	q.bytes += w.bytes
}

func (q *Queue) addEntries(entries []*raftpb.Entry) {
	w := q.openWrite()
	// A new leader may replace entries that are still queued. The log's reader would drop them too.
	for len(w.Entries) > 0 && w.Entries[len(w.Entries)-1].GetIndex() >= entries[0].GetIndex() {
		w.Entries = w.Entries[:len(w.Entries)-1]
	}
	w.Entries = append(w.Entries, entries...)
	q.lastIndex = entries[len(entries)-1].GetIndex()
	w.lastIndex = q.lastIndex
	for _, e := range entries {
		w.bytes += entryOverhead + len(e.GetData())
		q.bytes += entryOverhead + len(e.GetData())
	}
}

// openWrite returns the last write if it can still grow, or else a new one.
func (q *Queue) openWrite() *Write {
	if waiting := q.Waiting(); len(waiting) > 0 && waiting[len(waiting)-1].Snapshot == nil {
		return waiting[len(waiting)-1]
	}
	w := &Write{lastIndex: q.lastIndex}
	q.writes = append(q.writes, w)
	return w
}

// QueueHardState queues the latest hard state, even if only its commit index has changed.
func (q *Queue) QueueHardState() {
	if q.deferred != nil {
		q.openWrite().HardState, q.deferred = q.deferred, nil
	}
}

// Hold keeps a message until all writes that are now queued are durable. It reports false if there is none.
func (q *Queue) Hold(m *raftpb.Message) bool {
	if q.Empty() {
		return false
	}
	last := q.writes[len(q.writes)-1]
	last.held = append(last.held, m)
	return true
}

// AfterSync calls f once the log and the commit index, as they are now, are durable. That may be at once.
func (q *Queue) AfterSync(f func()) {
	q.QueueHardState()
	if q.Empty() {
		f()
		return
	}
	last := q.writes[len(q.writes)-1]
	last.callbacks = append(last.callbacks, f)
}

// Waiting returns the writes that Next has not returned yet.
func (q *Queue) Waiting() []*Write {
	if q.inFlight {
		return q.writes[1:]
	}
	return q.writes
}

// HasNext reports whether Next would return a write.
func (q *Queue) HasNext() bool { return !q.inFlight && !q.Empty() }

// Next returns the write to start now. It returns nil if there is none, or if one is in flight.
func (q *Queue) Next() *Write {
	if !q.HasNext() {
		return nil
	}
	w := q.writes[0]
	q.inFlight = true
	w.OnlyCommit = len(w.Entries) == 0 && !raft.MustSync(w.HardState, q.syncedState, 0)
	return w
}

// Done records that the write in flight is synced, and returns the messages that were held for it.
func (q *Queue) Done() []*raftpb.Message {
	w := q.writes[0]
	q.writes, q.inFlight = slices.Delete(q.writes, 0, 1), false
	q.bytes -= w.bytes
	q.syncedIndex = w.lastIndex
	if w.HardState != nil {
		q.syncedState = w.HardState
	}
	for _, f := range w.callbacks {
		f()
	}
	return w.held
}
