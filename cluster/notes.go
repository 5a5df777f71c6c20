package cluster

import (
	"errors"
	"reflect"
	"time"

	"ticketing.example/cluster/internal/storage"
)

// Notes (storage.Notes) are the part of the peerTable that must survive a restart, such as each member's slot, an
// index in clients' address lists (slots.go). Members also pass these traits on when they answer a peer's hello
// (hello.go), so that a node that joins learns about a member that is down.

// notesRetryDelay is the wait after a failed write of the notes.
const notesRetryDelay = 5 * time.Second

func newPeerTable(notes *storage.Notes) *peerTable {
	t := &peerTable{byID: map[uint64]*peerInfo{}, idByName: map[string]uint64{}, slot: notes.Slot, supersedes: notes.Supersedes}
	t.mergeTraits(notes.Peers)
	return t
}

// mergeTraits records stored or second-hand traits for nodes that this process has not heard from directly (zero
// traitsAt).
func (t *peerTable) mergeTraits(all map[uint64]storage.Traits) {
	for id, traits := range all {
		if known := t.of(id); known.traitsAt.IsZero() && known.slot() == NoSlot {
			t.edit(id).Slot = traits.Slot
		}
	}
}

// traits returns the known traits of the nodes that wanted accepts.
func (t *peerTable) traits(wanted func(id uint64) bool) map[uint64]storage.Traits {
	all := map[uint64]storage.Traits{}
	for id, h := range t.byID {
		if wanted(id) {
			all[id] = storage.Traits{Slot: h.Slot}
		}
	}
	return all
}

func (n *Node) notesOf(t *peerTable) *storage.Notes {
	return &storage.Notes{ID: n.id, Peers: t.traits(func(id uint64) bool { return id != n.id }),
		Slot: t.slot, Supersedes: t.supersedes, SupersededBy: t.supersededBy}
}

// maybeSaveNotes wakes persistNotes if the notes of the published table differ from those of old.
func (n *Node) maybeSaveNotes(old *peerTable) {
	if !reflect.DeepEqual(n.notesOf(old), n.notesOf(n.peers.Load())) {
		n.wakePersistNotes()
	}
}

func (n *Node) wakePersistNotes() {
	select {
	case n.notesChanged <- struct{}{}:
	default:
	}
}

// persistNotes writes changed notes in the background until the node stops, so that no hello waits for the disk.
func (n *Node) persistNotes() {
	var retry <-chan time.Time
	for stopped := false; !stopped; {
		select {
		case <-n.notesChanged:
		case <-retry:
		case <-n.stopped:
			stopped = true
			if len(n.notesChanged) == 0 && retry == nil {
				return
			}
		}
		retry = nil
		if err := errors.Join(n.storeMaxHold(), n.notesOf(n.peers.Load()).Write(n.cfg.Dir)); err != nil {
			n.log.Warn("cannot store what is known of the peers", "error", err)
			retry = time.After(notesRetryDelay)
		}
	}
}
