package replica

import (
	"encoding/binary"

	"ticketing.example/codec"
)

// MaxLease is the longest initial lease, in seconds (§2). Lease extensions can exceed it.
const MaxLease = codec.MaxLease

// The kinds of a Record.
const (
	RecordGrant   byte = 'g'
	RecordExtend  byte = 'k'
	RecordRelease byte = 'r'
	RecordExpire  byte = 'x'

	RecordGrantWith  byte = 'G' // a grant of a key set, or with Terms
	RecordGrantMixed byte = 'M' // like RecordGrantWith, beside holders of a semaphore that have another limit
	RecordKeep       byte = 'K'
)

// KnownRecord reports whether this version can apply records of a kind.
func KnownRecord(kind byte) bool {
	switch kind {
	case RecordGrant, RecordExtend, RecordRelease, RecordExpire, RecordGrantWith, RecordGrantMixed, RecordKeep:
		return true
	}
	return false
}

// A Record is one replicated change of a key's holders. Its encoding, with field sizes in bytes:
//
//	Grant   = 'g' token(8) lease(1) keyLen(1) key
//	Extend  = 'k' token(8) lease(4) keyLen(1) key   the new lease counts from now
//	Release = 'r' token(8)          keyLen(1) key
//	Expire  = 'x' token(8)          keyLen(1) key
//
//	GrantWith  = 'G' token(8) lease(1) terms keysLen(2) keys   see terms.go
//	Keep       = 'K' token(8) lease(4) keyLen(1) key           an Extend that sets Terms.Kept: the work is done
//	GrantMixed = 'M', as GrantWith: it joins semaphore holders that have another limit
//
// Only a grant names all keys of a set; the other records name the first. Numbers are big-endian. Tokens are at
// least 1, leases at least 1 s (at most 250 s in a grant), and keys 1 to 128 bytes.
type Record struct {
	Kind  byte
	Token uint64
	Lease uint32 // seconds; 0 in a release or an expiry
	Key   []byte // after parsing, aliases the input
	Terms        // set only for RecordGrantWith and RecordGrantMixed
}

// ParseRecord parses the record at the front of b, and returns its length n. ok is false unless b begins with
// a complete record whose fields are in range.
func ParseRecord(b []byte) (r Record, n int, ok bool) { return (*Parser)(nil).Record(b) }

// Record is like ParseRecord, but reuses the Parser's cached clients.
func (p *Parser) Record(b []byte) (r Record, n int, ok bool) {
	if len(b) == 0 {
		return Record{}, 0, false
	}
	head := 1 + 8 + 1 // kind, token, keyLen
	switch b[0] {
	case RecordGrantWith, RecordGrantMixed:
		return p.grantWith(b)
	case RecordGrant:
		head++
	case RecordExtend, RecordKeep:
		head += 4
	case RecordRelease, RecordExpire:
	default:
		return Record{}, 0, false
	}
	if len(b) < head {
		return Record{}, 0, false
	}
	r.Kind, r.Token = b[0], binary.BigEndian.Uint64(b[1:])
	switch r.Kind {
	case RecordGrant:
		r.Lease = uint32(b[9])
		ok = 1 <= r.Lease && r.Lease <= MaxLease
	case RecordExtend, RecordKeep:
		r.Lease = binary.BigEndian.Uint32(b[9:])
		ok = r.Lease != 0
	default:
		ok = true
	}
	length := int(b[head-1])
	n = head + length
	hasKey := 1 <= length && length <= codec.MaxKey && n <= len(b)
	if !ok || r.Token == 0 || !hasKey {
		return Record{}, 0, false
	}
	r.Key = b[head:n:n]
	return r, n, true
}

func (p *Parser) grantWith(b []byte) (r Record, n int, ok bool) {
	const head = 1 + 8 + 1 // kind, token, lease
	terms, rest, ok := p.Terms(b[min(head, len(b)):])
	if !ok || len(rest) < 2 {
		return Record{}, 0, false
	}
	start := len(b) - len(rest) + 2
	n = start + int(binary.BigEndian.Uint16(rest))
	if len(b) < n {
		return Record{}, 0, false
	}
	r = Record{Kind: b[0], Token: binary.BigEndian.Uint64(b[1:]), Lease: uint32(b[9]), Key: b[start:n:n], Terms: terms}
	if r.Token == 0 || r.Lease < 1 || r.Lease > MaxLease || !terms.Allow(r.Key) {
		return Record{}, 0, false
	}
	return r, n, true
}

// AppendRecord appends a record whose fields are in range.
func AppendRecord(dst []byte, r *Record) []byte {
	dst = append(dst, r.Kind)
	dst = binary.BigEndian.AppendUint64(dst, r.Token)
	switch r.Kind {
	case RecordGrantWith, RecordGrantMixed:
		dst = AppendTerms(append(dst, uint8(r.Lease)), &r.Terms)
		return append(binary.BigEndian.AppendUint16(dst, uint16(len(r.Key))), r.Key...)
	case RecordGrant:
		dst = append(dst, uint8(r.Lease))
	case RecordExtend, RecordKeep:
		dst = binary.BigEndian.AppendUint32(dst, r.Lease)
	}
	dst = append(dst, uint8(len(r.Key)))
	return append(dst, r.Key...)
}
