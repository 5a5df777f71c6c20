package state

import (
	"cmp"
	"encoding/binary"
	"fmt"
	"slices"
	"strings"
)

// MaxMembers limits the size of a cluster. It is far above any useful size.
const MaxMembers = 16

// A Member is a node's replicated identity and addresses. Each string has at most 255 bytes.
type Member struct {
	Name string // unique
	// ID is the node's Raft ID, which belongs to its disk: a node that lost its disk returns with another ID,
	// and has no vote. It is 0 for a member that was added but has not joined yet.
	ID     uint64
	Peer   string // host:port for the other nodes
	Client string // host:port that clients are redirected to (§9)
}

// Members returns the members in the order of their names.
func (m *Machine) Members() []Member { return slices.Clone(m.members) }

// Member returns the member with a Raft ID.
func (m *Machine) Member(id uint64) (Member, bool) {
	i := slices.IndexFunc(m.members, func(m Member) bool { return m.ID == id })
	if id == 0 || i < 0 {
		return Member{}, false
	}
	return m.members[i], true
}

// Named returns the member with a name.
func (m *Machine) Named(name string) (Member, bool) {
	i, ok := m.findMember(name)
	if !ok {
		return Member{}, false
	}
	return m.members[i], true
}

func (m *Machine) findMember(name string) (int, bool) {
	return slices.BinarySearchFunc(m.members, name, func(m Member, name string) int { return cmp.Compare(m.Name, name) })
}

// setMember adds or updates a member. A nonzero ID cannot change until the member is removed.
func (m *Machine) setMember(member Member) error {
	if other, ok := m.Member(member.ID); ok && other.Name != member.Name {
		return misfit("member %q has the disk %x of member %q", member.Name, member.ID, other.Name)
	}
	i, known := m.findMember(member.Name)
	switch {
	case known && m.members[i].ID != 0 && m.members[i].ID != member.ID:
		return misfit("member %q has the disk %x, not %x", member.Name, m.members[i].ID, member.ID)
	case known:
		m.members[i] = member
	case len(m.members) == MaxMembers:
		return misfit("member %q exceeds the member limit (%d)", member.Name, MaxMembers)
	default:
		m.members = slices.Insert(m.members, i, member)
	}
	return nil
}

// dropMember removes the member with this name, provided that its ID matches too.
func (m *Machine) dropMember(member Member) error {
	i, known := m.findMember(member.Name)
	if !known || m.members[i].ID != member.ID {
		return misfit("there is not a member %q with the disk %x to be removed", member.Name, member.ID)
	}
	m.members = slices.Delete(m.members, i, i+1)
	return nil
}

// appendMember appends id(8) and name, peer and client, each as length(1) and
// text.
func appendMember(dst []byte, m *Member) []byte {
	dst = binary.BigEndian.AppendUint64(dst, m.ID)
	for _, text := range []string{m.Name, m.Peer, m.Client} {
		dst = append(dst, uint8(len(text)))
		dst = append(dst, text...)
	}
	return dst
}

// parseMember parses the member at the front of b, and returns the remaining bytes.
func parseMember(b []byte) (m Member, rest []byte, ok bool) {
	if len(b) < 8 {
		return Member{}, nil, false
	}
	m.ID, b = binary.BigEndian.Uint64(b), b[8:]
	for _, into := range []*string{&m.Name, &m.Peer, &m.Client} {
		if len(b) == 0 || len(b) < 1+int(b[0]) {
			return Member{}, nil, false
		}
		*into, b = string(b[1:1+int(b[0])]), b[1+int(b[0]):]
	}
	return m, b, m.Validate() == nil
}

// Validate returns an error if the member cannot be replicated.
func (m *Member) Validate() error {
	if m.Name == "" {
		return fmt.Errorf("the member with disk %x has no name", m.ID)
	}
	for _, text := range []string{m.Name, m.Peer, m.Client} {
		if len(text) > 255 {
			return fmt.Errorf("%.20q... of member %.20q has %d bytes; the limit is 255", text, m.Name, len(text))
		}
		if strings.ContainsAny(text, "\n ") {
			return fmt.Errorf("%q of member %.20q has a space or a line's end in it", text, m.Name)
		}
	}
	return nil
}
