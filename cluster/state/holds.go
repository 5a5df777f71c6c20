package state

import (
	"strings"
	"time"

	"ticketing.example/codec"
	"ticketing.example/internal/replica"
)

// holds indexes a Machine's granted locks. A hold is exclusive, on one key or on a set of keys, or it is one
// of the shared holds of a semaphore or read lock.
type holds struct {
	pages     pages
	exclusive map[string]slot            // exclusive holds, by their first key
	setKeys   map[string]struct{}        // the keys of sets other than the first
	shared    map[string]map[uint64]slot // shared holds by key and token; no inner map is empty
	count     int                        // keys of exclusive holds, plus shared holds
	hash      uint64                     // XOR of the hash of each hold
}

func newHolds() holds {
	return holds{exclusive: map[string]slot{}, setKeys: map[string]struct{}{}, shared: map[string]map[uint64]slot{}}
}

// Held is a hold on a key or a key set.
type Held struct {
	Key   string // a key set has spaces between its keys
	Token uint64
	Lease time.Duration // total duration from the grant to the expiry
	Ends  time.Duration // the expiry, on the lease clock
	replica.Terms
}

// hold is a Held with its cached hash.
type hold struct {
	Held
	hash uint64
}

// cutKey splits off the first key of a set. It is strings.Cut at a space, without the cost of a substring search.
func cutKey(set string) (key, rest string, more bool) {
	if i := strings.IndexByte(set, ' '); i >= 0 {
		return set[:i], set[i+1:], true
	}
	return set, "", false
}

// find looks a hold up by its first key and its token.
func (s *holds) find(key []byte, token uint64) (slot, bool) {
	if i, ok := s.exclusive[string(key)]; ok {
		return i, s.pages.at(i).Token == token
	}
	i, ok := s.shared[string(key)][token]
	return i, ok
}

// check returns an error if h conflicts with existing holds or exceeds MaxKeys.
func (s *holds) check(h *Held) error {
	count := s.count // each round of the loop adds one of h's keys
	for key, rest, more := "", h.Key, true; more; count++ {
		key, rest, more = cutKey(rest)
		if other, ok := s.exclusive[key]; ok {
			return misfit("grant of key %q to token %d, held by %d", key, h.Token, s.pages.at(other).Token)
		}
		if s.count == len(s.exclusive) { // there are no sets and no shared holds
			continue
		}
		if _, ok := s.setKeys[key]; ok {
			return misfit("grant of key %q to token %d, held by a set", key, h.Token)
		}
		if err := s.checkShared(key, h); err != nil {
			return err
		}
	}
	if count > MaxKeys {
		return misfit("grant of one key more than %d", MaxKeys)
	}
	return nil
}

// checkShared returns an error if key has shared holders that h cannot join. An exclusive h has the limit 0, so it
// joins none.
func (s *holds) checkShared(key string, h *Held) error {
	holders := s.shared[key]
	for _, i := range holders {
		other := s.pages.at(i)
		_, isDuplicate := holders[h.Token]
		isFull := len(holders) >= int(h.Limit)
		if isDuplicate || !mayShare(other.Limit, h.Limit) || isFull {
			return misfit("grant of key %q to token %d with limit %d, held by %d with limit %d", key, h.Token, h.Limit, len(holders), other.Limit)
		}
		break // any one holder is enough (see mayShare), which keeps the cost constant
	}
	return nil
}

// mayShare reports whether holds with limits a and b may share a key. Any two limits of a semaphore may, so the
// result is the same for every holder of a key.
func mayShare(a, b uint16) bool { return a == b || max(a, b) < codec.LimitShared }

// add stores a hold. It does not look for conflicts, which check does.
func (s *holds) add(h *Held) {
	hash := hashHold(h)
	i := s.pages.add(&hold{*h, hash})
	s.hash ^= hash
	s.count++
	if h.Limit != 0 { // shared
		if s.shared[h.Key] == nil {
			s.shared[h.Key] = map[uint64]slot{}
		}
		s.shared[h.Key][h.Token] = i
		return
	}
	key, rest, more := cutKey(h.Key)
	s.exclusive[key] = i
	for more { // the other keys of a set
		key, rest, more = cutKey(rest)
		s.setKeys[key] = struct{}{}
		s.count++
	}
}

func (s *holds) remove(i slot) {
	h := *s.pages.at(i)
	s.pages.remove(i)
	s.hash ^= h.hash
	s.count--
	if h.Limit != 0 { // shared
		delete(s.shared[h.Key], h.Token)
		if len(s.shared[h.Key]) == 0 {
			delete(s.shared, h.Key)
		}
		return
	}
	key, rest, more := cutKey(h.Key)
	delete(s.exclusive, key)
	for more { // the other keys of a set
		key, rest, more = cutKey(rest)
		delete(s.setKeys, key)
		s.count--
	}
}
