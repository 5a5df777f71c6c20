package cluster

import (
	"slices"
	"strings"

	"ticketing.example/internal/replica"
)

// agreement is what this node concludes from the members' traits: the settings and slots (indexes
// in a client's address list) that they report in periodic hellos (hello.go). Differences are logged and shown in the
// status (mismatches.go), and some make a voter unfit to serve (unfit.go).
type agreement struct {
	// Node.peersMu guards these.
	unfit            []uint64 // the unfit voters, as last given to the core
	loggedMismatches []string // the setting mismatches last logged
	duplicates       []string // the duplicate slots last logged
}

// updateAgreement recomputes n.agreement from peers, and logs what has changed. The caller holds n.peersMu.
func (n *Node) updateAgreement(peers *peerTable, v *view) {
	t := &n.agreement
	if now := peers.duplicateSlots(v); !slices.Equal(now, t.duplicates) {
		t.duplicates = now
		if len(now) > 0 {
			n.log.Warn("duplicate protocol 3 slots: if clients use that protocol, give each node its own V3_SLOT", "duplicates", strings.Join(now, "; "))
		}
	}
	unfit := slices.DeleteFunc(slices.Clone(v.Voters), func(id uint64) bool { return peers.whyUnfit(v, id) == "" })
	if !slices.Equal(unfit, t.unfit) {
		if slices.Contains(unfit, n.id) {
			n.log.Error("this node does not serve clients", "reason", peers.whyUnfit(v, n.id))
		}
		t.unfit = unfit
		n.inbox.call(func(d *driver) { d.core.SetUnfit(unfit) })
	}
	if now := n.mismatches(peers, v); !slices.Equal(now, t.loggedMismatches) {
		t.loggedMismatches = now
		if len(now) > 0 {
			n.log.Warn("settings differ between members", "mismatch", strings.Join(now, "; "))
		} else {
			n.log.Info("settings no longer differ between members")
		}
	}
}

func (n *Node) describeTraits(s *replica.Status) {
	peers, v := n.peers.Load(), n.view.Load()
	s.Mismatches = n.mismatches(peers, v)
	for i := range s.Members {
		m, _ := v.named(s.Members[i].Name)
		s.Members[i].Settings, s.Members[i].Unfit = peers.of(m.ID).Settings, peers.whyUnfit(v, m.ID)
		s.Members[i].ReloadError = peers.of(m.ID).ReloadError
		if m.Name == n.cfg.Node {
			s.Members[i].ReloadError = n.reloadError()
		}
		s.Members[i].SecondCluster = n.otherClusterAt(peers, m.Name) != ""
		if slot := peers.of(m.ID).Slot; slot != nil && *slot <= MaxSlot {
			s.Members[i].Slot = slot
		}
	}
}
