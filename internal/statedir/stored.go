package statedir

import (
	"cmp"
	"encoding/binary"
	"iter"
	"maps"
	"strings"
	"time"

	"ticketing.example/cluster/replica"
)

// Lease is the new state of a hold that is stored with its key.
type Lease struct {
	Key     []byte // or a key set
	Token   uint64
	Expires time.Duration // on the clock that Update is given; 0: it is no longer stored
	replica.Terms
}

// leaseID names a stored lease. The token is not enough: after a crash a client can claim any key with it.
type leaseID struct {
	token uint64
	keys  string
}

// compare gives the order of the database. Inserting in any other takes quadratic time.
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

// leaseTable is what the directory should hold. The files are copies of it, and a running server never
// reads them back, so whatever happens to them cannot spread.
type leaseTable struct {
	all         map[leaseID]leaseState
	unconfirmed map[leaseID]bool // added since the last successful Update; nil before the first
	sum         uint64           // of the hashes of their pairs in the database
	size        int64            // of their lines in the state, at most
	peak        int              // of len(all), because a map never shrinks
}

// apply makes the changes, and returns which leases they are about.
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
			s.sum, s.size = s.sum-hash, s.size-size
		}
		if c.Expires == 0 {
			delete(s.all, id)
			delete(s.unconfirmed, id)
			continue
		}
		next := leaseState{c.Expires, c.Terms}
		hash, size := hashAndSize(id, next)
		s.all[id], s.sum, s.size = next, s.sum+hash, s.size+size
		if !known && s.unconfirmed != nil {
			s.unconfirmed[id] = true
		}
	}
	if s.peak = max(s.peak, len(s.all)); len(s.all) < s.peak/4 {
		s.all, s.peak = maps.Collect(maps.All(s.all)), len(s.all)
	}
	return ids
}

// hashAndSize returns what a lease adds to sum and size.
func hashAndSize(id leaseID, l leaseState) (hash uint64, size int64) {
	const overhead = len("hold  9223372036854775807 4294967295 \n")
	var keyRoom, valueRoom [256]byte
	key, value := id.appendKey(keyRoom[:0]), l.appendValue(valueRoom[:0])
	return hashPair(key, value), int64(overhead + 2*(len(value)-8) + len(id.keys))
}

// locks yields the leases that have not expired, except for some.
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
