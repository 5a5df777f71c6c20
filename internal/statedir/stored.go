package statedir

import (
	"cmp"
	"encoding/binary"
	"iter"
	"maps"
	"strings"
	"time"

	"ticketing.example/internal/replica"
)

// Lease adds, changes or removes a stored lease: one that is written to disk individually, to survive a crash.
type Lease struct {
	Key     []byte // one key, or a space-separated set
	Token   uint64
	Expires time.Duration // on the clock that is passed to Dir.Update; 0 removes the lease
	replica.Terms
}

// leaseID identifies a stored lease. The token is not enough: after a crash a client can claim any key with it.
type leaseID struct {
	token uint64
	keys  string
}

// compare orders IDs like their database keys (leases.go). Inserting in any other order takes quadratic time.
func (a leaseID) compare(b leaseID) int {
	return cmp.Or(cmp.Compare(a.token, b.token), strings.Compare(a.keys, b.keys))
}

func (a leaseID) appendKey(b []byte) []byte {
	return append(binary.BigEndian.AppendUint64(b, a.token), a.keys...)
}

type leaseState struct {
	expires time.Duration
	terms   replica.Terms
}

func (l leaseState) appendValue(b []byte) []byte {
	return replica.AppendTerms(binary.BigEndian.AppendUint64(b, uint64(l.expires)), &l.terms)
}

// leaseTable is the authoritative in-memory copy of the stored leases. A running server writes the files from
// it and never reads them back, so damage to a file cannot spread.
type leaseTable struct {
	all         map[leaseID]leaseState
	unconfirmed map[leaseID]bool // added since the last successful Dir.Update; nil before the first
	sum         uint64           // sum of the hashes of all leases' database keys and values
	size        int64            // upper bound on the bytes of all leases as lines of the text file "state"
	peak        int              // maximum len(all) since the map was last copied; Go maps never shrink
}

// apply returns the IDs of the leases that it has changed.
func (s *leaseTable) apply(changes []Lease) []leaseID {
	if s.all == nil {
		s.all = make(map[leaseID]leaseState, len(changes))
	}
	ids := make([]leaseID, len(changes))
	for i, c := range changes {
		id := leaseID{c.Token, string(c.Key)}
		ids[i] = id
		old, known := s.all[id]
		if known {
			hash, size := hashAndSize(id, old)
			s.sum -= hash
			s.size -= size
		}
		if c.Expires == 0 {
			delete(s.all, id)
			delete(s.unconfirmed, id)
			continue
		}
		next := leaseState{c.Expires, c.Terms}
		hash, size := hashAndSize(id, next)
		s.all[id] = next
		s.sum += hash
		s.size += size
		if !known && s.unconfirmed != nil {
			s.unconfirmed[id] = true
		}
	}
	s.peak = max(s.peak, len(s.all))
	if len(s.all) < s.peak/4 {
		s.all = maps.Collect(maps.All(s.all))
		s.peak = len(s.all)
	}
	return ids
}

// hashAndSize returns what a lease contributes to leaseTable.sum and leaseTable.size.
func hashAndSize(id leaseID, l leaseState) (hash uint64, size int64) {
	const overhead = len("hold  9223372036854775807 4294967295 \n")
	var keyRoom, valueRoom [256]byte
	key, value := id.appendKey(keyRoom[:0]), l.appendValue(valueRoom[:0])
	// A line has the terms, which follow the value's 8-byte expiry, in hexadecimal.
	return hashPair(key, value), int64(overhead + 2*(len(value)-8) + len(id.keys))
}

// locks yields the unexpired leases that are not in except.
func (s *leaseTable) locks(now time.Duration, except map[leaseID]bool) iter.Seq[Lock] {
	return func(yield func(Lock) bool) {
		var key []byte
		for id, l := range s.all {
			if l.expires <= now || except[id] {
				continue
			}
			key = append(key[:0], id.keys...)
			if !yield(Lock{Key: key, Token: id.token, Lease: uint32(wholeSeconds(l.expires - now)), Terms: l.terms}) {
				return
			}
		}
	}
}

// wholeSeconds rounds up.
func wholeSeconds(d time.Duration) int64 { return int64((d + time.Second - 1) / time.Second) }
