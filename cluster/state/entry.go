package state

import (
	"encoding/binary"
	"errors"
	"fmt"
	"time"
)

// The kinds of an entry.
const (
	KindBatch  byte = 'b' // a batch of replica.Records
	KindMember byte = 'm' // one membership change
	KindResume byte = 'r' // ends the pause, if there is one (pause.go)
)

// The entry versions. They have the same layout; version 3 has only the records g, k, r and x.
const (
	version       = 4 // the one that is written
	oldestVersion = 3
)

// headerSize is the length of a Header in an entry.
const headerSize = 1 + 1 + 8 + 8 + 8 + 8

// A Header begins the data of every non-empty Raft log entry, or the context of a configuration change. Field
// sizes are in bytes:
//
//	version(1) kind(1) proposer(8) boot(8) seq(8) clock(8)
//
// It lets a node recognize the entries that its current process proposed.
type Header struct {
	Kind     byte          // set by DecodeHeader; ignored by the Encode functions
	Proposer uint64        // a Raft ID
	Boot     uint64        // random for each start of the proposer's process
	Seq      uint64        // numbers the batch entries of that process
	Clock    time.Duration // the lease clock's reading when the entry was proposed
}

// ErrVersion is wrapped by errors about an entry or a snapshot in a format that this program does not know.
// The node must stop, because it cannot follow the others.
var ErrVersion = errors.New("made by another version")

// EncodeBatch appends a batch entry. Each of turns, if any, holds the encoded records of one event loop turn.
func EncodeBatch(dst []byte, h Header, turns ...[]byte) []byte {
	h.Kind = KindBatch
	dst = appendHeader(dst, &h)
	for _, records := range turns {
		dst = append(dst, records...)
	}
	return dst
}

// The kinds of a membership change. The encoded member follows this byte.
const (
	memberSet     = '+'
	memberRemoved = '-'
)

// EncodeMember appends an entry that adds or updates a member. The member must be valid.
func EncodeMember(dst []byte, h Header, m Member) []byte {
	h.Kind = KindMember
	return appendMember(append(appendHeader(dst, &h), memberSet), &m)
}

// EncodeRemoval appends an entry that removes a member, if it still has m's ID.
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
	case data[0] != oldestVersion && data[0] != version:
		return Header{}, fmt.Errorf("entry of version %d, this program knows versions %d and %d: %w", data[0], oldestVersion, version, ErrVersion)
	case len(data) < headerSize:
		return Header{}, misfit("invalid entry of %d bytes", len(data))
	}
	return Header{
		Kind:     data[1],
		Proposer: binary.BigEndian.Uint64(data[2:]),
		Boot:     binary.BigEndian.Uint64(data[10:]),
		Seq:      binary.BigEndian.Uint64(data[18:]),
		Clock:    time.Duration(binary.BigEndian.Uint64(data[26:])),
	}, nil
}
