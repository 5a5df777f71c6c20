package cluster

import (
	"fmt"
	"slices"
	"testing"

	"ticketing.example/cluster/internal/storage"
	"ticketing.example/cluster/state"
	"ticketing.example/internal/test/servertest"
)

// A node's slot is the configured one, or else its index in CLUSTER_PEERS at its first start. Followers know the
// leader's slot.
func TestSlots(t *testing.T) {
	t.Parallel()
	r := startCluster(t, 3, func(c *Config) {
		if c.Node == "n2" {
			c.Slot = new(uint8(MaxSlot))
		}
	})
	if !servertest.Until(func() bool {
		l := r.awaitLeader()
		return r.nodeOtherThan(l).LeaderSlot() == l.Slot()
	}) {
		t.Error("a follower does not know the leader's slot")
	}
	if err := r.stopNode("n1"); err != nil {
		t.Fatal(err)
	}
	cfg := r.configs["n1"]
	cfg.Peers = slices.Concat(cfg.Peers[1:], cfg.Peers[:1])
	r.configs["n1"] = cfg
	r.startNode("n1")
	for name, want := range map[string]uint8{"n1": 0, "n2": MaxSlot, "n3": 2} {
		if got := r.nodes[name].Slot(); got != want {
			t.Errorf("%s has slot %d, want %d", name, got, want)
		}
	}
}

// A node without a slot chooses a free one once it knows those of all members. It yields that slot to a member that is
// configured with it, or whose name sorts first.
func TestChoiceOfASlot(t *testing.T) {
	n := newSteppedNode(t)
	n.identity.Slot, n.cfg.Node = new(uint8(NoSlot)), "n3"
	n.view.Store(&view{Members: []state.Member{{Name: "n1", ID: 1}, {Name: "n3", ID: n.id}, {Name: "n4", ID: 4}}})
	for i, step := range []struct {
		id     uint64
		slot   uint8
		chosen bool
		want   uint8
	}{
		{1, 0, false, NoSlot}, // n4 may have any
		{4, NoSlot, true, 2},  // the slot is the node's index in CLUSTER_PEERS
		{4, 2, true, 2},       // n4 gives way
		{4, 2, false, 1},
		{4, 3, false, 1},
		{1, 1, true, 2},
	} {
		n.noteAnswer(fmt.Sprint("n", step.id), &helloAnswer{hello: hello{ID: step.id, Slot: &step.slot, SlotChosen: step.chosen}})
		if n.Slot() != step.want {
			t.Errorf("step %d: slot %d, want %d", i, n.Slot(), step.want)
		}
	}
}

// n2 reports the slot of n3, which is down. What n3 has said itself takes precedence.
func TestSlotOfAMemberThatIsDown(t *testing.T) {
	n := newSteppedNode(t)
	n.mustBootstrap(t, state.Member{Name: "n2", ID: 2}, state.Member{Name: "n3", ID: 3})
	wantAfterReport := func(want uint8) {
		t.Helper()
		n.noteAnswer("n2", &helloAnswer{hello: hello{ID: 2}, Traits: map[uint64]storage.Traits{3: {Slot: new(uint8(2))}}})
		if got := n.peers.Load().of(3).slot(); got != want {
			t.Errorf("n3 has the slot %d, want %d", got, want)
		}
	}
	wantAfterReport(2)
	n.noteTraits(&hello{ID: 3})
	wantAfterReport(NoSlot)
}
