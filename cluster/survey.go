package cluster

import (
	"fmt"
	"time"

	"ticketing.example/cluster/state"
)

// missingAfter is how long a node must be unreachable before a forced bootstrap proceeds without it.
const missingAfter = 3 * time.Second

// initialCluster is what the nodes of CLUSTER_PEERS have reported, in the order of their names.
type initialCluster struct {
	members    []state.Member // all of them; a missing one has ID 0
	missing    []string       // the names of those that cannot be reached
	firstToken uint64         // the highest FIRST_TOKEN; 0 if no node has one
	needsInit  bool           // at least one node requires an operator's order
}

// surveyPeers collects the answers of the other nodes of CLUSTER_PEERS. It returns a wait instead if a node forbids a
// bootstrap, or if the answers are not in yet.
func (l *links) surveyPeers() (*initialCluster, *bootstrapWait) {
	n := l.node
	for _, p := range l.known {
		if l.infoOf(p).hasMember(n.id) {
			return nil, &bootstrapWait{kind: waitInProgress} // another node has already bootstrapped a cluster that includes this one
		}
	}
	if why := n.whyNoBootstrap(); why != "" {
		return nil, &bootstrapWait{kind: waitRefused, reason: why}
	}
	initial := &initialCluster{firstToken: n.cfg.FirstToken, needsInit: n.cfg.needsInit()}
	for _, p := range sortedByName(n.cfg.Peers) {
		if p.Name == n.cfg.Node {
			initial.members = append(initial.members, state.Member{Name: p.Name, ID: n.id, Peer: p.Addr, Client: n.cfg.Client})
			continue
		}
		other := l.known[p.Name]
		info := l.infoOf(other)
		isSilent := other.failures != 0
		if why := n.refusalBy(p, &info.hello, isSilent); why != "" {
			return nil, &bootstrapWait{kind: waitRefused, reason: why}
		}
		hasAnswered := info.ID != 0
		switch {
		case hasAnswered && !isSilent:
			initial.members = append(initial.members, state.Member{Name: p.Name, ID: info.ID, Peer: p.Addr, Client: info.Client})
			initial.firstToken = max(initial.firstToken, info.FirstToken)
			initial.needsInit = initial.needsInit || info.AwaitsInit
		case time.Since(other.lastAnswer) < missingAfter:
			return nil, &bootstrapWait{kind: waitInProgress}
		default:
			initial.missing = append(initial.missing, p.Name)
			initial.members = append(initial.members, state.Member{Name: p.Name, Peer: p.Addr})
		}
	}
	return initial, nil
}

// refusalBy returns why the last answer from a peer's address forbids a bootstrap, or "". If that peer has fallen
// silent, its data still counts, but its settings do not.
func (n *Node) refusalBy(p Peer, h *hello, isSilent bool) string {
	switch {
	case h.ID == 0: // it has never answered
		return ""
	case isSilent && h.Cluster != n.cfg.Cluster:
		return ""
	case h.Cluster != n.cfg.Cluster:
		return fmt.Sprintf("CLUSTER_NAME=%q, but node %s is of cluster %q", n.cfg.Cluster, p.Name, h.Cluster)
	case !h.Empty:
		return hasData(p.Name)
	case h.NoBootstrap != "":
		return fmt.Sprintf("node %s: %s", p.Name, h.NoBootstrap)
	case isSilent:
		return ""
	case h.Peers != n.cfg.peersText():
		return fmt.Sprintf("CLUSTER_PEERS=%q, but node %s has CLUSTER_PEERS=%q: it must be identical on all initial members", n.cfg.peersText(), p.Name, h.Peers)
	case h.Node != p.Name:
		return fmt.Sprintf("CLUSTER_PEERS has node %s at %s, but the node there has CLUSTER_NODE_ID=%s: correct that or CLUSTER_PEERS", p.Name, p.Addr, h.Node)
	}
	return ""
}

// whyNoBootstrap returns why this node forbids a bootstrap even after an order, or "".
func (n *Node) whyNoBootstrap() string {
	if name := n.bootstrap.nodeWithData(); name != "" {
		return hasData(name)
	}
	return n.noBootstrap
}

// hasData returns the reason to refuse a bootstrap beside a node with data.
func hasData(name string) string {
	return "node " + name + " has the data of a cluster; this node waits for its leader: start the nodes that have data, " +
		"or see docs/operating/recover.md"
}
