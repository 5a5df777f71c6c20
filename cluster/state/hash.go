package state

import (
	"math/bits"

	"ticketing.example/cluster/replica"
)

const (
	// checkpointEvery is at how many entries apart a hash is kept, and
	// keptCheckpoints how many are: enough for a client that asks all nodes one
	// after another to find an index that all of them have passed.
	checkpointEvery = 1024
	keptCheckpoints = 64
)

// CheckpointEvery is at how many entries apart HashAt has hashes.
const CheckpointEvery = checkpointEvery

// checkpoint is the hash after the entry at index; index 0: none.
type checkpoint struct{ index, hash uint64 }

// Hash is a hash of keys, tokens, leases, counters, clock and members. Machines
// that applied the same entries have the same; it does not depend on Go's
// version or the machine's kind, and does not protect against an attacker who
// makes two states look alike.
func (m *Machine) Hash() uint64 {
	h := mix(m.holds.hash, m.counter)
	h = mix(h, uint64(m.Len()))
	h = mix(mix(h, m.termCounter), uint64(m.clock))
	var text []byte
	for i := range m.members {
		text = appendMember(text[:0], &m.members[i])
		h = mixText(h, text)
	}
	return h
}

// HashAt returns the hash after the entry at index, if index is one of the last
// 64 multiples of 1024 that this machine has been at.
func (m *Machine) HashAt(index uint64) (uint64, bool) {
	c := m.checkpoints[index/checkpointEvery%keptCheckpoints]
	return c.hash, index != 0 && c.index == index
}

// Checkpoint returns the greatest index that HashAt knows; 0: none yet.
func (m *Machine) Checkpoint() uint64 {
	index := m.index - m.index%checkpointEvery
	if _, ok := m.HashAt(index); !ok {
		return 0
	}
	return index
}

// maybeCheckpoint keeps the hash if the time has come.
func (m *Machine) maybeCheckpoint() {
	if m.index%checkpointEvery == 0 {
		m.checkpoints[m.index/checkpointEvery%keptCheckpoints] = checkpoint{m.index, m.Hash()}
	}
}

// hashHold is what a hold adds to the hash. Without terms it is that of format 3, so that
// members of both versions agree during an upgrade.
func hashHold(h *Held) uint64 {
	sum := mixText(mix(mix(h.Token, uint64(h.Lease)), uint64(h.Ends)), h.Key)
	if h.Terms == (replica.Terms{}) {
		return sum
	}
	flags := uint64(h.Limit) << 1
	if h.Kept {
		flags++
	}
	return mixText(mix(mix(sum, h.Owner), flags), string(h.Client))
}

// mixText mixes a text and its length into h.
func mixText[K string | []byte](h uint64, text K) uint64 {
	h = mix(h, uint64(len(text)))
	for ; len(text) >= 8; text = text[8:] { // one load each
		h = mix(h, uint64(text[0])|uint64(text[1])<<8|uint64(text[2])<<16|uint64(text[3])<<24|
			uint64(text[4])<<32|uint64(text[5])<<40|uint64(text[6])<<48|uint64(text[7])<<56)
	}
	if len(text) == 0 {
		return h
	}
	var last uint64
	for i := range len(text) {
		last |= uint64(text[i]) << (8 * i)
	}
	return mix(h, last)
}

// mix makes one number of two.
func mix(h, v uint64) uint64 {
	high, low := bits.Mul64(h^0x9e3779b97f4a7c15, v^0xbf58476d1ce4e5b9)
	return high ^ low ^ bits.RotateLeft64(h, 29) ^ v
}
