package state

import (
	"math/bits"

	"ticketing.example/internal/replica"
)

// CheckpointEvery is the distance between the indexes that HashAt knows.
const CheckpointEvery = 1024

// keptCheckpoints is how many of those hashes a Machine retains. That is enough for a client that queries the nodes
// one after another to find a common index at which to compare them.
const keptCheckpoints = 64

// checkpoint is the hash after the entry at index. Index 0 marks an unused one.
type checkpoint struct{ index, hash uint64 }

// Hash returns a hash of the holds, token counters, clock and members. It is equal on machines that applied the
// same entries, whatever their Go version or CPU architecture. It is not cryptographic.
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

// HashAt returns the hash after the entry at index, if index is one of the last 64 multiples of 1024 that
// this machine has passed.
func (m *Machine) HashAt(index uint64) (uint64, bool) {
	c := m.checkpoints[index/CheckpointEvery%keptCheckpoints]
	return c.hash, index != 0 && c.index == index
}

// Checkpoint returns the greatest index that HashAt knows, or 0.
func (m *Machine) Checkpoint() uint64 {
	index := m.index - m.index%CheckpointEvery
	if _, ok := m.HashAt(index); !ok {
		return 0
	}
	return index
}

func (m *Machine) maybeCheckpoint() {
	if m.index%CheckpointEvery == 0 {
		m.checkpoints[m.index/CheckpointEvery%keptCheckpoints] = checkpoint{m.index, m.Hash()}
	}
}

// hashHold returns a hold's contribution to the hash. Members of two releases compare it, so it must not change.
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

func mixText[K string | []byte](h uint64, text K) uint64 {
	h = mix(h, uint64(len(text)))
	for ; len(text) >= 8; text = text[8:] { // the compiler merges the eight byte loads into one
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

func mix(h, v uint64) uint64 {
	high, low := bits.Mul64(h^0x9e3779b97f4a7c15, v^0xbf58476d1ce4e5b9)
	return high ^ low ^ bits.RotateLeft64(h, 29) ^ v
}
