package cluster

import (
	"fmt"
	"slices"
	"time"

	"ticketing.example/cluster/internal/storage"
)

// This file guards against two clusters of the same name, which would grant the same keys.
//
// A cluster created by Recover supersedes the old one: it lists the old node IDs in every hello, a node's
// self-description (hello.go), and an old node that sees the list stops permanently. Any other two clusters are
// rivals, and neither is known to be the right one. A node refuses to start if it finds a rival, and only
// reports a rival that appears later.

func errSuperseded(dir, by string) error {
	return fmt.Errorf("the cluster of the data in %s was replaced by `ticketing cluster recover`, as node %s has reported, "+
		"and would grant the same keys as the new one: move CLUSTER_DATA_DIR away and start this node again; it then joins the new cluster", dir, by)
}

// readNotes reads the facts that a node has stored (notes.go), and fails if its cluster has been superseded.
func readNotes(dir string, id storage.Identity) (*storage.Notes, error) {
	notes, err := storage.ReadNotes(dir, id.ID)
	if err != nil {
		return nil, err
	}
	if notes.SupersededBy != "" {
		return nil, errSuperseded(dir, notes.SupersededBy)
	}
	notes.Supersedes = union(notes.Supersedes, id.Supersedes)
	return notes, nil
}

func union(lists ...[]uint64) []uint64 {
	return slices.Compact(slices.Sorted(slices.Values(slices.Concat(lists...))))
}

// stopIfSuperseded stops the node permanently if h comes from a cluster that supersedes its own. Any member's
// ID in h.Supersedes proves that, since this node may have joined after the recovered data was written.
func (n *Node) stopIfSuperseded(h *hello) {
	v, superseded := n.view.Load(), n.peers.Load().supersedes
	ours := func(id uint64) bool { return (id == n.id || v.isMember(id)) && !slices.Contains(superseded, id) }
	if h.Cluster == n.cfg.Cluster && !v.isMember(h.ID) && slices.ContainsFunc(h.Supersedes, ours) {
		n.updatePeers(func(t *peerTable) { t.supersededBy = fmt.Sprintf("%s at %s", h.Node, h.Peer) })
		n.stop(errSuperseded(n.cfg.Dir, n.peers.Load().supersededBy))
	}
}

// rival returns the hello answer of a rival cluster that keeps this node from starting, or nil. If this node's
// own cluster is already running, it returns nil, because stopping would only endanger the quorum.
func (l *links) rival() (found *helloAnswer) {
	for _, p := range l.known {
		switch answer := &l.infoOf(p).helloAnswer; {
		case answer.hasMember(l.node.id) && !answer.CheckingDisk: // this node's cluster is running
			return nil
		case l.node.isRival(answer):
			found = answer
		}
	}
	return found
}

// isRival reports whether an answer is from another cluster of this name that can grant keys, because the sender
// leads it or it has only one joined member. A cluster with one of our present or superseded members is no rival.
func (n *Node) isRival(a *helloAnswer) bool {
	v, superseded := n.view.Load(), n.peers.Load().supersedes
	joined := 0
	for _, m := range a.Members {
		if v.isMember(m.ID) || slices.Contains(superseded, m.ID) {
			return false
		}
		if m.ID != 0 { // 0: added, but not joined yet
			joined++
		}
	}
	// Under the same cluster name only a leader refuses a node, with one exception: any node refuses a node that
	// its cluster supersedes. Such an answer makes this node stop anyway (stopIfSuperseded).
	leads := a.Refused != ""
	return a.Cluster == n.cfg.Cluster && len(v.Members) > 0 && !a.hasMember(n.id) && (leads || joined == 1)
}

func (n *Node) errRival(a *helloAnswer) error {
	return fmt.Errorf("the data in %s is of another cluster than the one that node %s runs at %s, and both would grant the same keys; "+
		"`ticketing cluster import` and `recover` are for one node only. Choose the cluster to keep, "+
		"move the CLUSTER_DATA_DIR of the other one's nodes away, and start them again once no client still works under its locks", n.cfg.Dir, a.Node, a.Peer)
}

// otherClusters describes the superseded or rival nodes that answer at members' addresses.
func (n *Node) otherClusters(t *peerTable, v *view) (all []string) {
	for _, m := range v.Members {
		if other := n.otherClusterAt(t, m.Name); other != "" {
			all = append(all, other)
		}
	}
	return all
}

// otherClusterAt describes the node at a member's address if it is superseded or a rival, and returns "" otherwise.
func (n *Node) otherClusterAt(t *peerTable, name string) string {
	switch h := t.named(name); {
	case time.Since(h.answeredAt) >= unreachableAfter:
	case slices.Contains(t.supersedes, h.ID): // it stops by itself only if a hello of this cluster reaches it
		return fmt.Sprintf("CLUSTER_DATA_DIR: %s runs with data from before the recovery, and may grant the same keys; "+
			"stop it, and start it with an empty directory once no client still works under its locks", name)
	case n.isRival(&h.helloAnswer):
		return fmt.Sprintf("CLUSTER_DATA_DIR: %s belongs to another cluster of this name, and both grant the same keys; "+
			"choose the cluster to keep, and restart the nodes of the other with empty directories and CLUSTER_JOIN=true "+
			"once no client still works under its locks", name)
	}
	return ""
}
