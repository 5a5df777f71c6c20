package prepare

import (
	"net"
	"regexp"
	"slices"
	"strings"

	"ticketing.example/cluster/state"
	"ticketing.example/cmd/ticketing/apply/plan"
)

// Node is a member of the cluster.
type Node struct {
	Name  string   `json:"name"`
	Hosts []string `json:"hosts"` // Hosts[0] is the node's address; its certificates name all
}

// reservedName matches the node names whose folder or certificate could collide with another file.
var reservedName = regexp.MustCompile(`(?i)^(client|common|secrets|admin-token|read-token|.*-(ca|server)|.*\.(env|crt|key|toml|json|secret))$`)

func isMistypedIP(host string) bool {
	return strings.Trim(host, "0123456789.") == "" && net.ParseIP(host) == nil
}

// updateNodes applies the request's removals, additions and address changes to the nodes that earlier runs
// recorded (see member in record.go). The nodes that one run adds get the same number, their round; those of
// round 0 bootstrap the cluster. Unseen marks a node that replaces one of the same name and has not joined yet.
func (p *preparation) updateNodes() error {
	r := p.record
	round := r.nextRound()
	if p.ResetInitialMembers {
		r.resetInitialMembers()
	}
	if err := p.removeNodes(); err != nil {
		return err
	}
	for i, n := range p.Request.Nodes {
		if err := p.checkNode(n, p.Request.Nodes[:i]); err != nil {
			return err
		}
		p.addOrUpdateNode(n, round)
	}
	switch {
	case len(r.Nodes) == 0:
		return inputErrorf("%s has no nodes yet: name them as NAME=HOST, such as n1=10.0.0.1 n2=10.0.0.2 n3=10.0.0.3", p.Dir)
	case len(r.Nodes) > state.MaxMembers:
		return inputErrorf("%d nodes: a cluster has at most %d", len(r.Nodes), state.MaxMembers)
	}
	return nil
}

// nextRound returns the round of the nodes that this run adds.
func (r *record) nextRound() (round int) {
	for _, m := range r.Nodes {
		round = max(round, m.Round+1)
	}
	return round
}

// resetInitialMembers makes all recorded nodes the initial members of a cluster that has never run.
func (r *record) resetInitialMembers() {
	r.Removals = nil
	for _, m := range r.Nodes {
		m.Round = 0
		m.Peers = nil
		m.Unseen = false
	}
}

// removeNodes drops the nodes that the request names in p.Remove, and records their removals as pending. p.Removed
// gets those that this run has dropped.
func (p *preparation) removeNodes() error {
	r := p.record
	for _, name := range p.Remove {
		old := r.find(name)
		if old == nil {
			return inputErrorf("--remove=%s: %s has no such node", name, p.Dir)
		}
		if old.Unseen && slices.ContainsFunc(p.Request.Nodes, func(n Node) bool { return n.Name == name && n.Hosts[0] == old.Hosts[0] }) {
			continue // the same command is being repeated before the replacement has joined
		}
		r.Removals = append(r.Removals, plan.Removal{Name: name, Peer: old.peerAddr(), ID: old.MemberID})
		r.Nodes = slices.DeleteFunc(r.Nodes, func(m *member) bool { return m.Name == name })
		p.Removed = append(p.Removed, name)
	}
	if len(r.Nodes) == 0 && len(p.Removed) > 0 {
		return inputErrorf("--remove would leave no member: for a new cluster, use a new --dir; to move this one, keep a member until the new nodes have joined")
	}
	return nil
}

// checkNode validates a node of the request. earlier has those that the request names before it.
func (p *preparation) checkNode(n Node, earlier []Node) error {
	r := p.record
	sameFolder := func(other Node) bool { return strings.EqualFold(other.Name, n.Name) }
	isNew := r.find(n.Name) == nil
	mistyped := slices.IndexFunc(n.Hosts, isMistypedIP)
	switch {
	case reservedName.MatchString(n.Name):
		return inputErrorf("the node name %q could collide with another file in %s: choose another", n.Name, p.Dir)
	case slices.ContainsFunc(earlier, sameFolder),
		isNew && slices.ContainsFunc(r.Nodes, func(m *member) bool { return sameFolder(m.Node) }):
		return inputErrorf("duplicate node name %q: names must differ in more than case", n.Name)
	case net.ParseIP(n.Hosts[0]).IsUnspecified():
		return inputErrorf("%s=%s: must be an address that other hosts can connect to", n.Name, n.Hosts[0])
	case mistyped >= 0:
		return inputErrorf("%s=%s: neither an IP address nor a host name", n.Name, n.Hosts[mistyped])
	}
	return nil
}

// addOrUpdateNode records a node of the request. A new one gets round.
func (p *preparation) addOrUpdateNode(n Node, round int) {
	r := p.record
	known := r.find(n.Name)
	if known == nil {
		isReplacement := slices.Contains(p.Removed, n.Name)
		r.Nodes = append(r.Nodes, &member{Node: n, Round: round, Unseen: isReplacement})
		return
	}
	if known.Hosts[0] != n.Hosts[0] {
		p.Notes = append(p.Notes, n.Name+" moves from "+known.Hosts[0]+" to "+n.Hosts[0]+" with its data. If it starts empty there, add --remove="+n.Name+
			". If you copy the data to another host, run systemctl disable --now ticketing on the old one first, and delete the data there afterwards")
		known.Former = append(known.Former, known.Hosts[0])
	}
	known.Hosts = n.Hosts
	// A replacement stays one only if the command repeats --remove (see removeNodes). Naming it without that flag may
	// cancel the pending removal (targetOf in package plan).
	known.Unseen = slices.Contains(p.Remove, n.Name)
}

// updatePeers maintains a node's CLUSTER_PEERS. A new node gets all current nodes. An existing node keeps its
// list, with updated addresses.
func (p *preparation) updatePeers(m *member) {
	isNew := m.Peers == nil
	for _, f := range p.Result.Nodes {
		entry := f.Name + "=" + f.PeerAddr
		i := slices.IndexFunc(m.Peers, func(peer string) bool { return strings.HasPrefix(peer, f.Name+"=") })
		switch {
		case isNew:
			m.Peers = append(m.Peers, entry)
		case i >= 0 && p.record.find(f.Name).Round <= m.Round: // a higher round means that a later node has reused the name
			m.Peers[i] = entry
		}
	}
}
