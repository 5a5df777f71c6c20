package core

import (
	"errors"
	"testing"

	"go.etcd.io/raft/v3/raftpb"
)

// A node that can neither vote nor campaign keeps its leader.
func TestNodeThatTakesNoPartJoinsNoEarlyElection(t *testing.T) {
	for name, withdraw := range map[string]func(*node){
		"waiting":   func(n *node) { n.passive = true },
		"suspended": func(n *node) { n.disk.stalledTicks = hungTicks + 1 },
	} {
		w := newNet(t, 3)
		w.elect(1)
		n := w.nodes[2]
		withdraw(n)
		for _, m := range []*raftpb.Message{
			{Type: raftpb.MsgForgetLeader.Enum(), From: new(uint64(1))},
			{Type: raftpb.MsgPreVote.Enum(), From: new(uint64(3)), To: &n.id, Term: new(n.Term() + 1), Context: offerMark},
		} {
			if err := n.Step(m); !errors.Is(err, ErrIgnored) {
				t.Errorf("a %s node takes a %v: %v", name, m.GetType(), err)
			}
		}
		if lead := n.raft.BasicStatus().Lead; lead != 1 {
			t.Errorf("a %s node follows node %d, want 1", name, lead)
		}
	}
}
