package state

import (
	"maps"
	"slices"
	"time"

	"ticketing.example/internal/replica"
)

// model is the specification's idea of the state, copied as a whole for each
// entry, with no thought for speed.
type model struct {
	index, term uint64
	counter     uint64
	floor       uint64 // tokens up to here are of earlier terms
	clock       time.Duration
	keys        map[string]held
	members     map[string]Member
}

type held struct {
	token       uint64
	lease, ends time.Duration
}

func newModel() *model {
	return &model{keys: map[string]held{}, members: map[string]Member{}}
}

func (m *model) clone() *model {
	c := *m
	c.keys, c.members = maps.Clone(m.keys), maps.Clone(m.members)
	return &c
}

// move goes on to the next entry.
func (m *model) move(term uint64) {
	m.index++
	if term > m.term {
		m.term, m.floor = term, m.counter
	}
}

// batch returns what the records make of m, nil if they do not fit.
func (m *model) batch(records []replica.Record) *model {
	c := m.clone()
	for i := range records {
		if !c.record(&records[i]) {
			return nil
		}
	}
	return c
}

func (m *model) record(r *replica.Record) bool {
	was := m.keys[string(r.Key)]
	holder := was.token // 0: free
	lease := time.Duration(r.Lease) * time.Second
	now := held{r.Token, lease, m.clock + lease + 500*time.Millisecond}
	if r.Kind == replica.RecordExtend {
		now.lease = was.lease + now.ends - was.ends
		m.keys[string(r.Key)] = now
		return holder != 0 && holder == r.Token
	}
	if r.Kind != replica.RecordGrant {
		delete(m.keys, string(r.Key))
		return holder != 0 && holder == r.Token
	}
	m.keys[string(r.Key)] = now
	m.counter = max(m.counter, r.Token)
	return holder == 0 && len(m.keys) <= 65536 && r.Token > m.floor
}

// setMember reports whether the member may be set, and sets it.
func (m *model) setMember(member Member) bool {
	for name, other := range m.members {
		if name != member.Name && other.ID == member.ID && member.ID != 0 {
			return false
		}
	}
	now, known := m.members[member.Name]
	if !known && len(m.members) == 16 || known && now.ID != 0 && now.ID != member.ID {
		return false
	}
	m.members[member.Name] = member
	return true
}

func (m *model) dropMember(member Member) bool {
	now, known := m.members[member.Name]
	if !known || now.ID != member.ID {
		return false
	}
	delete(m.members, member.Name)
	return true
}

// sortedKeys returns the held keys in order.
func (m *model) sortedKeys() []string { return slices.Sorted(maps.Keys(m.keys)) }
