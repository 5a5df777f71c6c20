package cluster

import (
	"strings"
	"testing"
	"time"

	"ticketing.example/cluster/state"
)

// A rival is another cluster of the same name at a member's address, which keeps this node from starting. Each case is
// one answer from n3.
func TestRivalClusterIsRecognized(t *testing.T) {
	n := newSteppedNode(t)
	n.mustBootstrap(t, state.Member{Name: "n2", ID: 2}, state.Member{Name: "n3"})
	n.links.syncMembers()
	n.updatePeers(func(t *peerTable) { t.supersedes = []uint64{9} })
	for name, c := range map[string]struct {
		members        []uint64 // the members according to n3
		refused        string
		ownRuns, rival bool
	}{
		"empty":             {},
		"imported too":      {members: []uint64{7, 0}, rival: true},
		"a leader":          {members: []uint64{7, 8}, refused: "no member", rival: true},
		"no leader":         {members: []uint64{7, 8}},
		"the predecessor":   {members: []uint64{7, 9}, refused: "no member"},
		"a former member":   {members: []uint64{7, 2}, refused: "no member"},
		"own cluster is up": {members: []uint64{7}, ownRuns: true},
	} {
		other := &helloAnswer{hello: hello{Cluster: "test", ID: 7}, Refused: c.refused}
		for _, id := range c.members {
			other.Members = append(other.Members, state.Member{ID: id})
		}
		n.noteAnswer("n3", other)
		n.noteAnswer("n2", &helloAnswer{hello: hello{Cluster: "test", ID: 2, CheckingDisk: !c.ownRuns}, Members: n.view.Load().Members})
		if (n.links.rival() != nil) != c.rival {
			t.Errorf("%s: rival is %v", name, !c.rival)
		}
	}
}

func TestOtherClustersAreReported(t *testing.T) {
	n := newSteppedNode(t)
	n.mustBootstrap(t, state.Member{Name: "n2", ID: 2}, state.Member{Name: "n3"})
	n.updatePeers(func(t *peerTable) { t.supersedes = []uint64{9} })
	for id, want := range map[uint64]string{7: "n3 belongs to another cluster", 9: "n3 runs with data from before"} {
		n.noteAnswer("n3", &helloAnswer{hello: hello{Cluster: "test", ID: id}, Members: []state.Member{{ID: id}}})
		setAnswerAge := func(by time.Duration) {
			n.updatePeers(func(t *peerTable) { t.edit(id).answeredAt = time.Now().Add(-by) })
		}
		if setAnswerAge(-time.Hour); !strings.Contains(strings.Join(n.mismatches(n.peers.Load(), n.view.Load()), ""), want) {
			t.Errorf("not reported: %s", want)
		}
		if setAnswerAge(unreachableAfter); len(n.mismatches(n.peers.Load(), n.view.Load())) != 0 {
			t.Errorf("reported after it has stopped: %s", want)
		}
	}
}

// A hello from a disk that a recovery has replaced is refused with the reason. Its node may not have stopped,
// but logs that refusal.
func TestPredecessorIsRefused(t *testing.T) {
	n := newSteppedNode(t)
	n.updatePeers(func(t *peerTable) { t.supersedes = []uint64{9} })
	if a := n.mustAnswerHello(t, hello{Cluster: "test", ID: 9}); !strings.Contains(a.Refused, "cluster recover") {
		t.Errorf("refused with %q", a.Refused)
	}
}

// A node stops as superseded only if a non-member with the same cluster name says that it has replaced one of the members.
func TestOnlyASuccessorSupersedesANode(t *testing.T) {
	n := newSteppedNode(t)
	n.mustBootstrap(t, state.Member{Name: "n2", ID: 2}, state.Member{Name: "n3"})
	for _, h := range []hello{
		{Cluster: "other", ID: 7, Supersedes: []uint64{n.id}},
		{Cluster: "test", ID: 7, Supersedes: []uint64{0, 8}},
		{Cluster: "test", ID: 2, Supersedes: []uint64{n.id}},
	} {
		n.stopIfSuperseded(&h)
		if n.err != nil {
			t.Fatalf("node %d of cluster %q says that it supersedes %v, and this node stopped with %q, want it to keep running", h.ID, h.Cluster, h.Supersedes, n.err)
		}
	}
	if n.stopIfSuperseded(&hello{Cluster: "test", ID: 7, Supersedes: []uint64{2}}); n.err == nil {
		t.Error("a node that joined after the recovered data was written goes on")
	}
}
