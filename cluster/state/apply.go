package state

import (
	"errors"
	"fmt"
	"strings"
	"time"

	"ticketing.example/internal/replica"
)

// ErrMisfit is wrapped by errors about an entry that is malformed or conflicts with the state, such as a
// grant of a held key. On every node, such an entry advances only the index and the term.
var ErrMisfit = errors.New("does not fit the state")

// ErrOrder is wrapped by errors about an entry that is not the next one.
// Nothing has changed.
var ErrOrder = errors.New("not the next entry")

func misfit(format string, args ...any) error {
	return fmt.Errorf(format+": %w", append(args, ErrMisfit)...)
}

// undo records that a hold (a granted lock) was added or removed, so that a failed batch can be rolled back.
type undo struct {
	hold  Held
	added bool
}

// Apply applies the Raft log entry at index. An entry without data advances only the index and the term. After
// ErrMisfit the node continues, unless it proposed that batch of lock records itself. After ErrVersion or ErrOrder
// nothing has changed, and the node must stop.
func (m *Machine) Apply(index, term uint64, data []byte) error {
	if index != m.index+1 || term < m.term {
		return fmt.Errorf("entry %d of term %d after entry %d of term %d: %w", index, term, m.index, m.term, ErrOrder)
	}
	var h Header
	var err error
	if len(data) != 0 {
		h, err = DecodeHeader(data)
		if errors.Is(err, ErrVersion) {
			return fmt.Errorf("entry %d: %w", index, err)
		}
	}
	// If applyContent fails, it changes nothing, and the clock is put back. After a misfit, the index, the term and
	// termCounter still advance; after ErrVersion, none does. An empty or malformed entry must get here, because the
	// first entry of a term sets termCounter.
	termCounter := m.termCounter
	if term > m.term {
		m.termCounter = m.counter // this term's tokens must exceed it; earlier ones that were never proposed are lost
	}
	if err == nil && len(data) != 0 {
		before := m.clock
		m.clock = max(before, h.Clock)
		err = m.applyContent(h.Kind, data[headerSize:])
		if err != nil {
			m.clock = before
		}
	}
	if errors.Is(err, ErrVersion) {
		m.termCounter = termCounter
		return fmt.Errorf("entry %d: %w", index, err)
	}
	m.index, m.term = index, term
	m.maybeCheckpoint()
	if err != nil {
		return fmt.Errorf("entry %d: %w", index, err)
	}
	return nil
}

func (m *Machine) applyContent(kind byte, content []byte) error {
	switch kind {
	case KindBatch:
		return m.applyBatch(content)
	case KindMember:
		return m.applyMember(content)
	case KindResume:
		m.resume()
		return nil
	}
	return fmt.Errorf("unknown kind of entry %q: %w", kind, ErrVersion)
}

func (m *Machine) applyMember(content []byte) error {
	if len(content) == 0 {
		return misfit("invalid membership change")
	}
	member, rest, ok := parseMember(content[1:])
	switch {
	case !ok || len(rest) != 0:
		return misfit("invalid member of %d bytes", len(content)-1)
	case content[0] == memberSet:
		return m.setMember(member)
	case content[0] == memberRemoved:
		return m.dropMember(member)
	}
	return misfit("a change of a member of kind %q", content[0])
}

// applyBatch applies records in their order, all or none.
func (m *Machine) applyBatch(records []byte) error {
	counter := m.counter
	m.undo = m.undo[:0]
	var err error
	for at := 0; at < len(records) && err == nil; {
		switch r, n, ok := m.parser.Record(records[at:]); {
		case ok:
			at += n
			err = m.applyRecord(&r)
		case replica.KnownRecord(records[at]):
			err = misfit("no record at byte %d", headerSize+at)
		default:
			err = fmt.Errorf("unknown kind of record %q at byte %d: %w", records[at], headerSize+at, ErrVersion)
		}
	}
	if err != nil {
		m.counter = counter
		m.rollBack()
	}
	clear(m.undo)
	return err
}

func (m *Machine) applyRecord(r *replica.Record) error {
	if r.Kind == replica.RecordGrant || r.Kind == replica.RecordGrantWith || r.Kind == replica.RecordGrantMixed {
		return m.applyGrant(r)
	}
	i, ok := m.holds.find(r.Key, r.Token)
	if !ok {
		holder, _, _ := m.Get(r.Key)
		return misfit("%q of token %d on key %q, held by %d", r.Kind, r.Token, r.Key, holder)
	}
	h := m.holds.pages.at(i).Held
	m.undo = append(m.undo, undo{hold: h})
	m.holds.remove(i)
	// Both put the hold back with a new expiry. Keep means that the holder has finished, and lets the lease expire.
	if r.Kind == replica.RecordExtend || r.Kind == replica.RecordKeep {
		ends := m.leaseEnd(r.Lease)
		h.Lease += ends - h.Ends // Lease spans from the grant to the new expiry
		h.Ends = ends
		h.Kept = r.Kind == replica.RecordKeep
		m.addHold(&h)
	}
	return nil
}

func (m *Machine) applyGrant(r *replica.Record) error {
	h := &Held{Key: string(r.Key), Token: r.Token, Lease: seconds(r.Lease), Ends: m.leaseEnd(r.Lease), Terms: r.Terms}
	if r.Kind == replica.RecordGrant && strings.IndexByte(h.Key, ' ') >= 0 { // a space would make it a key set
		return misfit("grant of key %q, which has a space", h.Key)
	}
	// Any grant may mix the limits of a semaphore. The shards enforce the stricter rule.
	if err := m.holds.check(h); err != nil {
		return err
	}
	if r.Token <= m.termCounter {
		return misfit("token %d is not greater than %d, the last of the term before", r.Token, m.termCounter)
	}
	m.counter = max(m.counter, r.Token)
	m.addHold(h)
	return nil
}

// leaseEnd returns the expiry of a lease that starts with the current entry, on the clock that stamps the entries.
// AgreeWithin allows for the commit.
func (m *Machine) leaseEnd(lease uint32) time.Duration { return m.clock + AgreeWithin + seconds(lease) }

func seconds(n uint32) time.Duration { return time.Duration(n) * time.Second }

func (m *Machine) addHold(h *Held) {
	m.undo = append(m.undo, undo{*h, true})
	m.holds.add(h)
}

// rollBack undoes the current entry's changes to the holds.
func (m *Machine) rollBack() {
	for i := len(m.undo) - 1; i >= 0; i-- {
		if u := &m.undo[i]; u.added {
			key, _, _ := cutKey(u.hold.Key)
			added, _ := m.holds.find([]byte(key), u.hold.Token)
			m.holds.remove(added)
		} else {
			m.holds.add(&u.hold)
		}
	}
}
