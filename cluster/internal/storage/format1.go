package storage

import (
	"cmp"
	"encoding/binary"
	"encoding/json"
	"fmt"
	"hash/crc32"
	"slices"
	"time"

	"github.com/cespare/xxhash/v2"
	"go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"

	"ticketing.example/cluster/state"
)

// This file reads cluster format 1 by translating it to format 3 in memory, at each start.
// Nothing on disk is rewritten, so a crash has no migration to interrupt. New entries follow the
// old ones in the same WAL, and snapshots replace both in time.
//
// Format 1 has no lease clock, the replicated time by which leases expire. Its grants get time 0, so each lease
// starts again in full, as it did after any leader election in that format.

// upgradeFormat1 translates whatever part of k is in format 1.
func (k *Contents) upgradeFormat1() (err error) {
	var id Identity
	if json.Unmarshal(k.Metadata, &id) != nil || id.Version != 1 {
		return nil // ReadIdentity reports bad metadata
	}
	// Format 3 has identity version 2.
	id.Version, id.ID = 2, UsableID(xxhash.Sum64String("node "+id.Node))
	if k.Metadata, err = json.Marshal(id); err != nil {
		return err
	}
	names := format1Names{}
	if data := k.Snapshot.GetData(); len(data) >= 12 && string(data[:8]) == "TKSN\x00\x00\x00\x01" {
		if k.Snapshot.Data, err = names.snapshot(data); err != nil {
			return err
		}
	}
	for _, e := range k.Entries {
		if e.Data, err = names.raftEntry(e); err != nil {
			return fmt.Errorf("entry %d: %w", e.GetIndex(), err)
		}
	}
	return nil
}

// format1Names maps the IDs of the members seen so far to their names. A removal carries only the ID in
// format 1, but needs the name in format 3.
type format1Names map[uint64]string

// snapshot translates this layout, numbers big-endian:
//
//	"TKSN" version(4) index(8) term(8) counter(8)
//	gaps(4)    × first(8) last(8)   tokens that are in no entry yet
//	members(4) × member, by rising ID
//	keys(4)    × token(8) lease(1) length(1) key
//	CRC-32C of all before (4)
func (names format1Names) snapshot(data []byte) ([]byte, error) {
	be, end := binary.BigEndian, len(data)-4
	if crc32.Checksum(data[:end], castagnoli) != be.Uint32(data[end:]) {
		return nil, fmt.Errorf("%w: the snapshot has a wrong checksum", errDamaged)
	}
	r := format1Reader{rest: data[8:end]}
	out := append([]byte("TKSN\x00\x00\x00\x03"), r.take(24)...) // index, term, counter
	// Format 3 adds the counter at the start of the term, and the clock. Both are 0, so that later entries may
	// still grant the tokens in the gaps.
	out = append(out, make([]byte, 16)...)
	r.take(16 * r.count()) // skip the gaps

	members := make([]state.Member, r.count())
	for i := range members {
		members[i] = names.member(&r)
	}
	slices.SortFunc(members, func(a, b state.Member) int { return cmp.Compare(a.Name, b.Name) })
	out = be.AppendUint32(out, uint32(len(members)))
	for _, m := range members {
		out = appendFormat3Member(out, m)
	}

	keys := r.count()
	out = be.AppendUint32(out, uint32(keys))
	for range keys {
		out = append(out, r.take(8)...)
		lease := time.Duration(r.take(1)[0]) * time.Second
		// Format 3 has the expiry, with its margin, and then the lease.
		out = be.AppendUint64(be.AppendUint64(out, uint64(state.AgreeWithin+lease)), uint64(lease))
		key := r.text()
		out = append(append(out, byte(len(key))), key...)
	}
	return be.AppendUint32(out, crc32.Checksum(out, castagnoli)), r.finish()
}

// raftEntry returns the translated data of e. In a configuration change, the Context is what needs translating.
func (names format1Names) raftEntry(e *raftpb.Entry) (data []byte, err error) {
	var change proto.Message
	var context *[]byte
	switch e.GetType() {
	case raftpb.EntryConfChange:
		v1 := &raftpb.ConfChange{}
		change, context = v1, &v1.Context
	case raftpb.EntryConfChangeV2:
		v2 := &raftpb.ConfChangeV2{}
		change, context = v2, &v2.Context
	default:
		return names.entry(e.GetData())
	}
	if err = proto.Unmarshal(e.GetData(), change); err != nil {
		return nil, err
	}
	if *context, err = names.entry(*context); err != nil {
		return nil, err
	}
	return proto.Marshal(change)
}

// entry translates version(1) kind(1) proposer(8) boot(8) seq(8) content, inserting a clock(8) of 0 after seq.
// The content is records, which have not changed, or '+' member, or '-' id(8).
func (names format1Names) entry(data []byte) ([]byte, error) {
	if len(data) == 0 || data[0] != 1 { // not format 1
		return data, nil
	}
	r := format1Reader{rest: data[1:]}
	out := slices.Concat([]byte{3}, r.take(25), make([]byte, 8))
	if out[1] != state.KindMember {
		out = append(out, r.take(len(r.rest))...)
	} else if change := r.take(1)[0]; change == '-' {
		id := binary.BigEndian.Uint64(r.take(8))
		out = appendFormat3Member(append(out, change), state.Member{ID: id, Name: names[id]})
	} else {
		out = appendFormat3Member(append(out, change), names.member(&r))
	}
	return out, r.finish()
}

// member reads id(8), then name, peer, client and instance, each as length(1) text.
func (names format1Names) member(r *format1Reader) state.Member {
	m := state.Member{ID: binary.BigEndian.Uint64(r.take(8)), Name: r.text(), Peer: r.text(), Client: r.text()}
	r.text() // skip the instance
	names[m.ID] = m.Name
	return m
}

func appendFormat3Member(dst []byte, m state.Member) []byte {
	dst = binary.BigEndian.AppendUint64(dst, m.ID)
	for _, text := range []string{m.Name, m.Peer, m.Client} {
		dst = append(append(dst, byte(len(text))), text...)
	}
	return dst
}

// format1Reader returns zeros past the end of its input, which finish then reports.
type format1Reader struct {
	rest  []byte
	short bool
}

func (r *format1Reader) take(n int) (taken []byte) {
	if n > len(r.rest) {
		r.rest, r.short = make([]byte, n), true
	}
	taken, r.rest = r.rest[:n], r.rest[n:]
	return taken
}

func (r *format1Reader) text() string { return string(r.take(int(r.take(1)[0]))) }

// count reads a number of items, each of which has at least 8 bytes.
func (r *format1Reader) count() int {
	n := binary.BigEndian.Uint32(r.take(4))
	if uint64(n) > uint64(len(r.rest)/8) {
		r.short = true
		return 0
	}
	return int(n)
}

func (r *format1Reader) finish() error {
	if r.short || len(r.rest) != 0 {
		return fmt.Errorf("%w: the length does not match the content", errDamaged)
	}
	return nil
}
