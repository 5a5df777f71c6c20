package state

import (
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"strings"
	"time"

	"ticketing.example/codec"
)

// ErrSnapshot is wrapped by errors about a snapshot that is truncated, corrupt, or violates the state's invariants.
var ErrSnapshot = errors.New("corrupt snapshot")

func corrupt(format string, args ...any) error {
	return fmt.Errorf(format+": %w", append(args, ErrSnapshot)...)
}

// Load decodes and validates a snapshot, whose layout is in snapshot.go. Its errors wrap ErrSnapshot, or
// ErrVersion for an unknown format.
func Load(data []byte) (*Machine, error) {
	const head, tail = len(snapshotMagic) + 4, 4 // magic and version; checksum
	if len(data) < head || string(data[:len(snapshotMagic)]) != snapshotMagic {
		return nil, corrupt("%d bytes do not begin like one", len(data))
	}
	v := binary.BigEndian.Uint32(data[len(snapshotMagic):])
	if v < oldestSnapshotVersion || v > SnapshotVersion {
		return nil, fmt.Errorf("snapshot of version %d, this program knows versions %d to %d: %w", v, oldestSnapshotVersion, SnapshotVersion, ErrVersion)
	}
	if len(data) < head+tail {
		return nil, corrupt("%d bytes are too few", len(data))
	}
	end := len(data) - tail
	if want, got := binary.BigEndian.Uint32(data[end:]), crc32.Checksum(data[:end], castagnoli); want != got {
		return nil, corrupt("checksum %08x, want %08x", got, want)
	}
	m := New()
	r := reader{data: data[head:end], hasTerms: v > oldestSnapshotVersion}
	m.index = r.number()
	m.term = r.number()
	m.counter = r.number()
	m.termCounter = r.number()
	m.clock = time.Duration(r.number())
	if m.termCounter > m.counter {
		return nil, corrupt("the term began with token %d, the last is %d", m.termCounter, m.counter)
	}
	for _, load := range []func(*reader) error{m.loadMembers, m.loadKeys} {
		if err := load(&r); err != nil {
			return nil, err
		}
	}
	if r.truncated || len(r.data) != 0 {
		return nil, corrupt("its length is not what its content says")
	}
	m.maybeCheckpoint()
	return m, nil
}

func (m *Machine) loadMembers(r *reader) error {
	for range r.count(8 + 3) { // minimum size of a member: an ID and three lengths
		member, rest, ok := parseMember(r.data)
		if !ok {
			return corrupt("no member")
		}
		if n := len(m.members); n > 0 && m.members[n-1].Name >= member.Name {
			return corrupt("members are not in order")
		}
		if err := m.setMember(member); err != nil {
			return corrupt("%v", err)
		}
		r.data = rest
	}
	return nil
}

func (m *Machine) loadKeys(r *reader) error {
	count := r.count(8 + 8 + 8 + 1 + 1) // minimum size of a hold
	if count > MaxKeys {
		return corrupt("%d keys, the limit is %d", count, MaxKeys)
	}
	m.holds.exclusive = make(map[string]slot, count)
	var last Held
	for range count {
		h, ok := m.readHold(r)
		switch {
		case !ok || h.Lease < codec.MinLease*time.Second:
			return corrupt("key %q with a lease of %v", h.Key, h.Lease)
		case snapshotOrder(&last, &h) >= 0:
			return corrupt("key %q after %q", h.Key, last.Key)
		case h.Token == 0 || h.Token > m.counter:
			return corrupt("key %q is held by token %d, the last is %d", h.Key, h.Token, m.counter)
		}
		if err := m.holds.check(&h); err != nil {
			return corrupt("%v", err)
		}
		m.holds.add(&h)
		last = h
	}
	return nil
}

func (m *Machine) readHold(r *reader) (h Held, ok bool) {
	h = Held{Token: r.number(), Ends: time.Duration(r.number()), Lease: time.Duration(r.number())}
	var length int
	if r.hasTerms {
		h.Terms, r.data, ok = m.parser.Terms(r.data)
		if !ok {
			return h, false
		}
		length = int(r.uint16())
	} else {
		length = int(r.byte())
	}
	keys := r.take(length)
	h.Key = string(keys)
	if strings.Contains(h.Key, " ") { // a multi-key hold
		return h, r.hasTerms && h.Allow(keys)
	}
	return h, 1 <= len(keys) && len(keys) <= codec.MaxKey
}

// reader consumes fields from the front of data. Once it runs out of bytes, it sets truncated and returns zeros.
type reader struct {
	data      []byte
	truncated bool
	hasTerms  bool // the snapshot's version has terms and key sets
}

func (r *reader) take(n int) []byte {
	if len(r.data) < n {
		r.data, r.truncated = nil, true
		return nil
	}
	b := r.data[:n]
	r.data = r.data[n:]
	return b
}

func (r *reader) number() uint64 {
	if b := r.take(8); b != nil {
		return binary.BigEndian.Uint64(b)
	}
	return 0
}

func (r *reader) uint16() uint16 {
	if b := r.take(2); b != nil {
		return binary.BigEndian.Uint16(b)
	}
	return 0
}

func (r *reader) byte() byte {
	if b := r.take(1); b != nil {
		return b[0]
	}
	return 0
}

// count reads the number of items that follow, each of at least size bytes. If they cannot fit, it sets
// truncated and returns 0, so that a corrupt count causes no large allocation.
func (r *reader) count(size int) int {
	b := r.take(4)
	if b == nil {
		return 0
	}
	n := binary.BigEndian.Uint32(b)
	if uint64(n)*uint64(size) > uint64(len(r.data)) {
		r.data, r.truncated = nil, true
		return 0
	}
	return int(n)
}
