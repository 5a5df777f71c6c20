package cluster

import (
	"bytes"
	"context"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"go.etcd.io/raft/v3/raftpb"

	"ticketing.example/cluster/core"
	"ticketing.example/cluster/internal/backlog"
	"ticketing.example/internal/test/servertest"
)

// On cloud disks, a leader writes a lone grant inline, and one that overlaps another in the background. Either is
// confirmed only when a quorum has synced it. The test is not parallel, because a starved inline write moves to the
// background.
func TestLeaderOnCloudDisksUsesBothKindsOfWrite(t *testing.T) {
	const enough = 20
	r := startCluster(t, 3)
	disks := r.restartOnCloudDisks()
	newKey := func() string { return fmt.Sprintf("%016x", rand.Uint64()) }
	grant := func(key string) {
		r.mustGrant(key)
		if copies := disks.copiesOf(key); copies < 2 {
			t.Fatalf("a grant is confirmed while %d of 3 disks have it", copies)
		}
	}

	writesInline := servertest.Until(func() bool {
		grant(newKey())
		return disks.inline.Load() >= enough
	})
	if !writesInline {
		t.Fatal("lone grants are not written inline")
	}
	writesInBackground := servertest.Until(func() bool {
		first, second := newKey(), newKey()
		pause := disks.pauseAcksUntil(second)
		r.awaitLeader().submitGrant(first)
		// Otherwise the two could be one entry.
		servertest.Until(func() bool { return disks.copiesOf(first) > 0 || pause.Err() != nil })
		grant(second)
		return disks.background.Load() >= enough
	})
	if !writesInBackground {
		t.Fatal("overlapping grants are not written in the background")
	}
}

// cloudDisks delays each write of a cluster by maxAckDelay to maxInlineWrite, and records it.
type cloudDisks struct {
	inline, background atomic.Int64 // a leader's writes that follow one of such a duration
	pause              atomic.Pointer[ackPause]

	mu     sync.Mutex
	synced map[string][]byte // the data of each node's entries
}

// ackPause keeps the followers' writes from returning, until the leader begins to write the key.
type ackPause struct {
	context.Context
	end context.CancelFunc
	key string
}

// pauseAcksUntil starts a pause. It has a time limit, because a new leader needs acknowledgements before any grant.
func (d *cloudDisks) pauseAcksUntil(key string) *ackPause {
	ctx, end := context.WithTimeout(context.Background(), time.Second)
	pause := &ackPause{Context: ctx, end: end, key: key}
	d.pause.Store(pause)
	return pause
}

func (p *ackPause) isEndedBy(w *backlog.Write) bool {
	return slices.ContainsFunc(w.Entries, func(e *raftpb.Entry) bool { return bytes.Contains(e.GetData(), []byte(p.key)) })
}

func (r *testCluster) restartOnCloudDisks() *cloudDisks {
	r.awaitSameState()
	disks := &cloudDisks{synced: map[string][]byte{}}
	r.beforeRun = func(n *Node) {
		n.writer.save = func(w *backlog.Write) bool { return disks.save(n, w) }
	}
	for _, name := range slices.Sorted(maps.Keys(r.nodes)) {
		if err := r.stopNode(name); err != nil {
			r.t.Fatal(name, err)
		}
		r.startNode(name)
	}
	return disks
}

func (d *cloudDisks) save(n *Node, w *backlog.Write) (ok bool) {
	leads, pause := n.view.Load().Role == core.Leading, d.pause.Load()
	if leads {
		d.countKind(&n.writer)
		if pause != nil && pause.isEndedBy(w) {
			pause.end()
		}
	}
	delay := maxAckDelay + rand.N(maxInlineWrite-maxAckDelay)
	time.Sleep(delay)
	if !n.save(w) {
		return false
	}
	d.record(n.cfg.Node, w)
	if !leads && pause != nil {
		<-pause.Done()
	}

	// The writer must not see the time that a busy machine or its real disk has added.
	n.writer.mu.Lock()
	defer n.writer.mu.Unlock()
	n.writer.began = time.Now().Add(-delay)
	return true
}

func (d *cloudDisks) countKind(w *writer) {
	w.mu.Lock()
	defer w.mu.Unlock()
	switch {
	case w.took < maxAckDelay || w.took >= maxInlineWrite: // the load does not decide the kind
	case w.state == writerInline:
		d.inline.Add(1)
	case w.state == writerBackground:
		d.background.Add(1)
	}
}

func (d *cloudDisks) record(node string, w *backlog.Write) {
	d.mu.Lock()
	defer d.mu.Unlock()
	for _, e := range w.Entries {
		d.synced[node] = append(d.synced[node], e.GetData()...)
	}
}

// copiesOf returns how many nodes have synced an entry with the key.
func (d *cloudDisks) copiesOf(key string) (copies int) {
	d.mu.Lock()
	defer d.mu.Unlock()
	for _, data := range d.synced {
		if bytes.Contains(data, []byte(key)) {
			copies++
		}
	}
	return copies
}
