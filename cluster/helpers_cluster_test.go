package cluster

import (
	"context"
	"fmt"
	"os"
	"sync"
	"testing"
	"time"

	"ticketing.example/cluster/core"
	"ticketing.example/internal/replica"
	"ticketing.example/internal/test/servertest"
)

// Helpers for tests of nodes that run by themselves. For a node that the test steps, see helpers_stepped_test.go.

// testCluster is a cluster in this process. Each node has its own directory, address and fakeServer.
type testCluster struct {
	t       *testing.T
	configs map[string]Config
	nodes   map[string]*runningNode
	dir     string // has the data directories, and is removed after the nodes have stopped

	beforeRun func(*Node) // if set, startNode calls it between Open and Run
}

// runningNode is a started node with its server. stop ends it, and returns the error of Run.
type runningNode struct {
	*Node
	*fakeServer
	stop func() error
}

// startCluster starts the nodes n1, n2 and so on, after applying each change to their settings. It does not wait for a
// leader. The nodes that are left at the end of the test must stop without an error.
func startCluster(t *testing.T, n int, change ...func(*Config)) *testCluster {
	t.Helper()
	r := &testCluster{t: t, configs: map[string]Config{}, nodes: map[string]*runningNode{}, dir: servertest.DataDir(t)}
	var peers []Peer
	for i := 1; i <= n; i++ {
		peers = append(peers, Peer{fmt.Sprint("n", i), servertest.FreeAddr()})
	}
	for _, p := range peers {
		cfg := Config{Node: p.Name, Cluster: "test", Peers: peers, Client: "client-" + p.Name + ":1",
			Dir: r.newDataDir(), Loops: 1, Logger: newTestLogger(t).With("me", p.Name), FirstToken: 1, randomOffsets: 1}
		for _, f := range change {
			f(&cfg)
		}
		r.configs[p.Name] = cfg
	}
	for _, p := range peers {
		r.startNode(p.Name)
	}
	t.Cleanup(func() {
		for name := range r.nodes {
			if err := r.stopNode(name); err != nil {
				t.Errorf("%s: %v", name, err)
			}
		}
	})
	return r
}

func (r *testCluster) newDataDir() string {
	r.t.Helper()
	dir, err := os.MkdirTemp(r.dir, "")
	if err != nil {
		r.t.Fatal(err)
	}
	return dir
}

// startNode starts or restarts a node with its settings in configs, and a new server.
func (r *testCluster) startNode(name string) *runningNode {
	r.t.Helper()
	n, err := Open(r.configs[name])
	if err != nil {
		r.t.Fatal(err)
	}
	if r.beforeRun != nil {
		r.beforeRun(n)
	}
	s := newFakeServer()
	ctx, cancel := context.WithCancel(context.Background())
	done := make(chan error, 1)
	go func() { done <- n.Run(ctx, s) }()
	r.nodes[name] = &runningNode{n, s, sync.OnceValue(func() error { cancel(); return <-done })}
	return r.nodes[name]
}

// stopNode stops a node if it still runs, and returns the error of its Run.
func (r *testCluster) stopNode(name string) error {
	n := r.nodes[name]
	delete(r.nodes, name)
	return n.stop()
}

// nodeOtherThan returns an arbitrary started node other than n.
func (r *testCluster) nodeOtherThan(n *runningNode) *runningNode {
	r.t.Helper()
	for _, m := range r.nodes {
		if m != n {
			return m
		}
	}
	r.t.Fatal("there is no other node")
	return nil
}

// awaitLeader waits until a node and its server lead in the highest term that any node knows, and returns that node.
func (r *testCluster) awaitLeader() *runningNode {
	r.t.Helper()
	for deadline := time.Now().Add(servertest.Timeout); time.Now().Before(deadline); time.Sleep(time.Millisecond) {
		term := uint64(0)
		for _, n := range r.nodes {
			term = max(term, n.view.Load().Term)
		}
		for _, n := range r.nodes {
			n.mu.Lock()
			ok := n.epoch != 0
			n.mu.Unlock()
			if v := n.view.Load(); ok && v.Role == core.Leading && v.Term == term {
				return n
			}
		}
	}
	r.t.Fatal("no node leads")
	return nil
}

// awaitSameState waits until all nodes have applied the same index, and returns the status of one. It fails the test if
// their state hashes differ.
func (r *testCluster) awaitSameState() replica.Status {
	r.t.Helper()
	for deadline := time.Now().Add(servertest.Timeout); time.Now().Before(deadline); time.Sleep(5 * time.Millisecond) {
		var all []replica.Status
		for _, n := range r.nodes {
			all = append(all, n.Status())
		}
		equal := all[0].Applied != 0
		for _, s := range all {
			if s.Applied != all[0].Applied {
				equal = false
			} else if equal && s.Hashes[0] != all[0].Hashes[0] {
				r.t.Fatalf("at entry %d node %s has hash %s, %s has %s", s.Applied, s.Node, s.Hashes[0].Hash, all[0].Node, all[0].Hashes[0].Hash)
			}
		}
		if equal {
			return all[0]
		}
	}
	r.t.Fatal("the nodes do not reach the same entry in 20 s")
	return replica.Status{}
}

// awaitConnected waits until a node has peer connections to the given number of voters.
func (r *testCluster) awaitConnected(t *testing.T, n *runningNode, others int) {
	t.Helper()
	for end := time.Now().Add(servertest.Timeout); time.Now().Before(end); time.Sleep(time.Millisecond) {
		conns := 0
		for _, id := range n.view.Load().Voters {
			if n.isConnected(id) {
				conns++
			}
		}
		if conns == others {
			return
		}
	}
	t.Fatalf("%s has not %d wires", n.cfg.Node, others)
}

// awaitExitError waits until a node stops by itself, requires an error, and returns its text.
func (r *testCluster) awaitExitError(name string) string {
	r.t.Helper()
	select {
	case <-r.nodes[name].stopped:
	case <-time.After(servertest.Timeout):
		r.t.Fatalf("%s goes on", name)
	}
	err := r.stopNode(name)
	if err == nil {
		r.t.Fatalf("%s ended without an error", name)
	}
	return err.Error()
}

// mustAddMember has the leader add a member. It does not start the node.
func (r *testCluster) mustAddMember(name, peer, client string) {
	r.t.Helper()
	r.mustChangeMembership(name, true, func(leader *runningNode) error { return leader.AddMember(r.t.Context(), name, peer, client) })
}

// mustRemoveMember has the leader remove a member.
func (r *testCluster) mustRemoveMember(name string) {
	r.t.Helper()
	r.mustChangeMembership(name, false, func(leader *runningNode) error { return leader.RemoveMember(r.t.Context(), name) })
}

// mustChangeMembership repeats ask at the current leader until it succeeds, or the node's membership is as wanted. On a
// busy machine the leader may change, and the other nodes may answer too late.
func (r *testCluster) mustChangeMembership(name string, member bool, ask func(leader *runningNode) error) {
	r.t.Helper()
	var err error
	if !servertest.Until(func() bool {
		leader := r.awaitLeader()
		if _, is := leader.view.Load().named(name); is == member {
			return true
		}
		err = ask(leader)
		return err == nil
	}) {
		r.t.Fatalf("changing the membership of %s: %v, want it to succeed in time", name, err)
	}
}

// mustGrant commits a grant of each key, and returns the leader. If the leader changes meanwhile, it retries at the
// next one.
func (r *testCluster) mustGrant(keys ...string) (leader *runningNode) {
	r.t.Helper()
	for _, key := range keys {
		for confirmed := false; !confirmed; {
			leader = r.awaitLeader()
			epoch, turn := leader.submitGrant(key)
			leader.await(r.t, key+" is confirmed", func(s *fakeServer) bool {
				confirmed = s.confirmedSeq >= turn
				return confirmed || s.epoch == 0 || s.epoch != epoch
			})
		}
	}
	return leader
}

// submitGrant submits a grant as the server would, and does not wait. It returns the turn that is to be confirmed, or 0
// if the key was held when the node began to lead.
func (n *runningNode) submitGrant(key string) (epoch, turn uint64) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if _, held := n.inheritedHolds[key]; held {
		return n.epoch, 0
	}
	n.lastToken++
	n.submittedSeq++
	n.Submit(replica.Turn{Seq: n.submittedSeq, Epoch: n.epoch, Records: replica.AppendRecord(nil,
		&replica.Record{Kind: replica.RecordGrant, Token: n.lastToken, Lease: 10, Key: []byte(key)})})
	return n.epoch, n.submittedSeq
}
