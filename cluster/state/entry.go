package state

import (
	"encoding/binary"
	"errors"
	"fmt"
	"time"

	"ticketing.example/cluster/replica"
)

// The kinds of an entry.
const (
	KindBatch  byte = 'b' // records of shards
	KindMember byte = 'm' // one change of a member
)

// The versions of entries. Only an entry with an extended record has the later one, so that
// members of format 3 follow as long as they can, and stop when they cannot.
const (
	version         = 3
	extendedVersion = 4
)

// headerSize is the length of a Header in an entry.
const headerSize = 1 + 1 + 8 + 8 + 8 + 8

// A Header stands at the front of every entry that is not empty:
//
//	version(1) kind(1) proposer(8) boot(8) seq(8) clock(8)
//
// It lets a node recognise what it proposed itself, in this run of its process.
type Header struct {
	Version  byte // when decoded; what is encoded has the present one
	Kind     byte // likewise
	Proposer uint64
	Boot     uint64        // random; another one each time a node starts
	Seq      uint64        // of the entry in this run of the proposer
	Clock    time.Duration // what the cluster's clock read when the entry was proposed
}

// ErrVersion is wrapped by errors about an entry or a snapshot that another
// version of the program made. A node that meets one must stop: it cannot
// follow the others.
var ErrVersion = errors.New("made by another version")

// EncodeBatch appends an entry with the records of turns, which may be none.
func EncodeBatch(dst []byte, h Header, turns ...[]byte) []byte {
	h.Kind = KindBatch
	start := len(dst)
	dst = appendHeader(dst, &h)
	for _, records := range turns {
		dst = append(dst, records...)
	}
	Seal(dst[start:])
	return dst
}

// Seal gives an entry the version that its records need, after more were appended to it.
func Seal(entry []byte) {
	for records := entry[headerSize:]; len(records) > 0; {
		if replica.ExtendedRecord(records[0]) {
			entry[0] = extendedVersion
			return
		}
		_, n, ok := replica.ParseRecord(records)
		if !ok {
			return
		}
		records = records[n:]
	}
}

// The changes of a member.
const (
	memberSet     = '+' // then the member
	memberRemoved = '-' // then the member
)

// EncodeMember appends an entry that adds a member, or replaces what is known
// of the one with its ID. The member must be valid.
func EncodeMember(dst []byte, h Header, m Member) []byte {
	h.Kind = KindMember
	return appendMember(append(appendHeader(dst, &h), memberSet), &m)
}

// EncodeRemoval appends an entry that removes a member, if it still has that ID.
func EncodeRemoval(dst []byte, h Header, m Member) []byte {
	h.Kind = KindMember
	return appendMember(append(appendHeader(dst, &h), memberRemoved), &m)
}

func appendHeader(dst []byte, h *Header) []byte {
	dst = append(dst, version, h.Kind)
	dst = binary.BigEndian.AppendUint64(dst, h.Proposer)
	dst = binary.BigEndian.AppendUint64(dst, h.Boot)
	dst = binary.BigEndian.AppendUint64(dst, h.Seq)
	return binary.BigEndian.AppendUint64(dst, uint64(h.Clock))
}

// DecodeHeader returns the header of an entry that is not empty. Its errors
// wrap ErrVersion or ErrMisfit.
func DecodeHeader(data []byte) (Header, error) {
	switch {
	case len(data) == 0:
		return Header{}, misfit("the entry is empty")
	case data[0] != version && data[0] != extendedVersion:
		return Header{}, fmt.Errorf("entry of version %d, this program knows versions %d and %d: %w", data[0], version, extendedVersion, ErrVersion)
	case len(data) < headerSize:
		return Header{}, misfit("invalid entry of %d bytes", len(data))
	}
	return Header{
		Version:  data[0],
		Kind:     data[1],
		Proposer: binary.BigEndian.Uint64(data[2:]),
		Boot:     binary.BigEndian.Uint64(data[10:]),
		Seq:      binary.BigEndian.Uint64(data[18:]),
		Clock:    time.Duration(binary.BigEndian.Uint64(data[26:])),
	}, nil
}
