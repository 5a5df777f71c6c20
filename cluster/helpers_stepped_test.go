package cluster

import (
	"bytes"
	"encoding/json"
	"net"
	"net/http"
	"net/http/httptest"
	"testing"

	"ticketing.example/cluster/core"
	"ticketing.example/cluster/internal/transport"
	"ticketing.example/cluster/state"
	"ticketing.example/internal/test/servertest"
)

// Helpers for tests that act as a node's Raft goroutine, and so decide when each step happens.

// newSteppedNode opens n1 of three configured peers, without data. It serves its peer port, but has no Raft goroutine:
// the test feeds the core, and calls stepOnce or stepUntilIdle.
func newSteppedNode(t *testing.T, change ...func(*Config)) *Node {
	t.Helper()
	cfg := Config{Node: "n1", Cluster: "test", Peers: []Peer{{"n1", servertest.FreeAddr()}, {"n2", servertest.FreeAddr()}, {"n3", servertest.FreeAddr()}},
		Client: "client-n1:1", Dir: servertest.DataDir(t), Loops: 1, Logger: newTestLogger(t)}
	for _, f := range change {
		f(&cfg)
	}
	n, err := Open(cfg)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(n.close)
	n.links.start()
	t.Cleanup(n.links.stop)
	n.server = newFakeServer()
	n.notifier = newLeadershipNotifier(n.server, func(err error) { t.Error(err) })
	return n
}

// driver returns the state that the Raft goroutine owns.
func (n *Node) driver() *driver { return n.raft.(*driver) }

// mustBootstrap gives the node the first snapshot of a cluster of itself and others. It holds no election.
func (n *Node) mustBootstrap(t *testing.T, others ...state.Member) {
	t.Helper()
	s, err := genesis(state.Seed{}, append([]state.Member{{Name: "n1", ID: n.id}}, others...))
	if err != nil {
		t.Fatal(err)
	}
	n.driver().core.Found(s)
	n.stepUntilIdle(t)
}

// mustLeadAsOnlyVoter bootstraps a cluster of this node alone, and elects it. The server learns of that only if the
// test runs the notifier.
func (n *Node) mustLeadAsOnlyVoter(t *testing.T) {
	t.Helper()
	n.mustBootstrap(t)
	n.driver().core.Campaign()
	n.stepUntilIdle(t)
	if n.driver().core.Role() != core.Leading {
		t.Fatalf("the node is %v", n.driver().core.Role())
	}
}

// stepOnce handles one Ready of the core, and performs all pending writes.
func (n *Node) stepOnce() error {
	if err := n.driver().handleReady(); err != nil {
		return err
	}
	for n.driver().backlog.HasNext() {
		if !n.save(n.driver().backlog.Next()) {
			return n.err
		}
		n.driver().finishWrite()
	}
	return nil
}

// stepUntilIdle repeats stepOnce until there is nothing to do. An error fails the test.
func (n *Node) stepUntilIdle(t *testing.T) {
	t.Helper()
	for n.driver().core.HasReady() || n.driver().backlog.HasNext() {
		if err := n.stepOnce(); err != nil {
			t.Fatal(err)
		}
	}
}

// mustAnswerHello passes a hello to the node's handler, and returns the answer.
func (n *Node) mustAnswerHello(t *testing.T, h hello) (a helloAnswer) {
	t.Helper()
	body, _ := json.Marshal(h)
	w := httptest.NewRecorder()
	n.handleHello(w, httptest.NewRequest(http.MethodPost, helloPath, bytes.NewReader(body)))
	if err := json.Unmarshal(w.Body.Bytes(), &a); err != nil {
		t.Fatal(err)
	}
	return a
}

// newUnreadPeerConn returns a connection to the member id, whose other end reads nothing.
func newUnreadPeerConn(t *testing.T, id uint64) *transport.PeerConn {
	t.Helper()
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { ln.Close() })
	conn, err := net.Dial("tcp", ln.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	w, err := transport.NewPeerConn(id, conn)
	if err != nil {
		t.Fatal(err)
	}
	return w
}
