package backlog

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"go.etcd.io/raft/v3/raftpb"
)

func entries(term, from, to uint64) (all []*raftpb.Entry) {
	for index := from; index <= to; index++ {
		all = append(all, &raftpb.Entry{Term: &term, Index: new(index)})
	}
	return all
}

func hard(term, commit uint64) *raftpb.HardState {
	return &raftpb.HardState{Term: &term, Vote: new(10 * term), Commit: &commit}
}

func newQueue() *Queue {
	q := new(Queue)
	q.Reset(hard(1, 1), 1)
	return q
}

// drain completes all writes, and describes each.
func drain(t *testing.T, q *Queue, want ...string) {
	t.Helper()
	var got []string
	for w := q.Next(); w != nil; w = q.Next() {
		var parts []string
		if w.Snapshot != nil {
			parts = append(parts, fmt.Sprint("snapshot ", w.Snapshot.GetMetadata().GetIndex()))
		}
		for _, e := range w.Entries {
			parts = append(parts, fmt.Sprintf("%d/%d", e.GetTerm(), e.GetIndex()))
		}
		if w.HardState != nil {
			if w.HardState.GetVote() != 10*w.HardState.GetTerm() {
				t.Errorf("the vote is lost: %v", w.HardState)
			}
			parts = append(parts, fmt.Sprintf("term %d commit %d", w.HardState.GetTerm(), w.HardState.GetCommit()))
		}
		if w.OnlyCommit {
			parts = append(parts, "and a sync")
		}
		got = append(got, strings.Join(parts, " "))
		q.Done()
	}
	if !slices.Equal(got, want) || q.Bytes() != 0 {
		t.Errorf("the writes are %q, want %q; %d bytes are left", got, want, q.Bytes())
	}
}

func TestWritesGatherBehindTheOneInFlight(t *testing.T) {
	q, first, second := newQueue(), &raftpb.Message{}, &raftpb.Message{}
	q.Add(nil, entries(1, 2, 2), nil, true)
	inFlight := q.Next()
	q.Hold(first)
	q.Add(nil, entries(1, 3, 5), hard(1, 2), true)
	q.Hold(second)
	q.Add(nil, entries(2, 4, 4), hard(2, 2), true) // a new leader replaces two of them
	if q.Next() != nil || len(inFlight.Entries) != 1 || q.Durable() != (Mark{1, 1, 1}) {
		t.Errorf("the write in flight has %d entries, and %+v is durable", len(inFlight.Entries), q.Durable())
	}
	if held := q.Done(); !slices.Equal(held, []*raftpb.Message{first}) || q.Durable() != (Mark{1, 2, 1}) {
		t.Errorf("%d messages are released, and %+v is durable", len(held), q.Durable())
	}
	drain(t, q, "1/3 2/4 term 2 commit 2")
	if q.Durable() != (Mark{2, 4, 2}) || q.Hold(first) {
		t.Errorf("%+v is durable, or an empty queue holds a message", q.Durable())
	}
}

func TestCommitIndexWaitsForAReason(t *testing.T) {
	q, called := newQueue(), 0
	q.Add(nil, entries(1, 2, 2), nil, true)
	drain(t, q, "1/2")
	q.Add(nil, nil, hard(1, 2), false)
	drain(t, q)
	if q.AfterSync(func() { called++ }); called != 0 {
		t.Error("the call precedes the write")
	}
	drain(t, q, "term 1 commit 2 and a sync")
	if q.AfterSync(func() { called++ }); called != 2 {
		t.Errorf("%d calls, want 2", called)
	}
	q.Add(nil, nil, hard(2, 2), true)
	drain(t, q, "term 2 commit 2")
}

func TestSnapshotIsAWriteOfItsOwn(t *testing.T) {
	q := newQueue()
	q.Add(nil, entries(1, 2, 2), nil, true)
	q.Add(&raftpb.Snapshot{Data: []byte("state"), Metadata: &raftpb.SnapshotMetadata{Index: new(uint64(9))}}, entries(2, 10, 10), hard(2, 10), true)
	q.Add(nil, entries(2, 11, 11), nil, true)
	drain(t, q, "1/2", "snapshot 9 term 2 commit 9", "2/10 2/11 term 2 commit 10")
}
