package cluster

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"net/http"
	"time"

	"github.com/cespare/xxhash/v2"
	"go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"

	"ticketing.example/cluster/internal/storage"
)

// A legacy peer runs version 0.1.0. Its Raft connections (peerconn.go) carry no snapshots, and exist only between
// nodes that have data. It sends all other messages with etcd's rafthttp, which falls back to one POST per
// message. This file implements that fallback, for rolling upgrades.

const (
	legacyPath  = "/raft"
	legacyQueue = 64 // maximum queued messages per peer
)

// legacyPeer posts messages to one peer, in order.
type legacyPeer struct {
	queue chan *raftpb.Message
	stop  context.CancelFunc
}

// setLegacy starts or stops posting to a peer.
func (l *links) setLegacy(id uint64, addr string, legacy bool) {
	switch p := l.legacyPeer(id); {
	case p != nil && !legacy:
		l.legacy.Delete(id)
		p.stop()
		l.node.reportLost(id, true) // queued messages are dropped, possibly including a snapshot
	case p == nil && legacy:
		ctx, stop := context.WithCancel(l.ctx)
		p = &legacyPeer{make(chan *raftpb.Message, legacyQueue), stop}
		l.legacy.Store(id, p)
		go l.postAll(ctx, addr, p.queue)
	}
}

func (l *links) legacyPeer(id uint64) *legacyPeer {
	found, _ := l.legacy.Load(id)
	p, _ := found.(*legacyPeer)
	return p
}

// add queues a message, and reports false if the queue is full.
func (p *legacyPeer) add(m *raftpb.Message) bool {
	select {
	case p.queue <- m:
		return true
	default:
		return false
	}
}

func (l *links) postAll(ctx context.Context, addr string, queue <-chan *raftpb.Message) {
	for {
		select {
		case <-ctx.Done():
			return
		case m := <-queue:
			if snapshot := m.GetType() == raftpb.MsgSnap; !l.post(ctx, addr, m) {
				l.node.reportLost(m.GetTo(), snapshot)
			} else if snapshot {
				l.node.reportSnapshotSent(m.GetTo())
			}
		}
	}
}

// post sends one message, and reports whether the peer accepted it.
func (l *links) post(ctx context.Context, addr string, m *raftpb.Message) bool {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	body, err := proto.Marshal(m)
	if err != nil {
		return false
	}
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, l.node.cfg.scheme()+"://"+addr+legacyPath, bytes.NewReader(body))
	if err != nil {
		return false
	}
	req.Header.Set("X-Server-Version", "3.7.0")
	req.Header.Set("X-Etcd-Cluster-ID", l.node.legacyClusterID())
	resp, err := l.client.Transport.RoundTrip(req)
	if err != nil {
		return false
	}
	resp.Body.Close()
	return resp.StatusCode == http.StatusNoContent
}

func (n *Node) legacyClusterID() string { return fmt.Sprintf("%x", clusterID(n.cfg.Cluster)) }

func (n *Node) handleLegacyMessage(w http.ResponseWriter, r *http.Request) {
	if r.Header.Get("X-Etcd-Cluster-ID") != n.legacyClusterID() {
		http.Error(w, "cluster ID mismatch", http.StatusPreconditionFailed)
		return
	}
	m := &raftpb.Message{}
	body, err := io.ReadAll(r.Body)
	switch {
	case err != nil || proto.Unmarshal(body, m) != nil:
		http.Error(w, "the body is not a Raft message", http.StatusBadRequest)
	case m.GetTo() == n.id && !n.inbox.addMessage(m):
		http.Error(w, "too many messages are queued", http.StatusServiceUnavailable)
	default:
		w.WriteHeader(http.StatusNoContent)
	}
}

// refuseLegacyStream rejects a rafthttp stream after a delay, because rafthttp retries at once on a new connection.
func refuseLegacyStream(w http.ResponseWriter, r *http.Request) {
	select {
	case <-time.After(time.Second):
	case <-r.Context().Done():
	}
	http.NotFound(w, r)
}

// clusterID derives rafthttp's cluster ID from the cluster's name.
func clusterID(name string) uint64 { return storage.UsableID(xxhash.Sum64String("cluster " + name)) }
