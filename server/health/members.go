package health

import (
	"cmp"
	"slices"

	"ticketing.example/internal/api"
	"ticketing.example/internal/replica"
)

// member is the latest that any status tells about one node.
type member struct {
	replica.Member
	answers bool           // it answers a node whose status is known
	reports bool           // its answer has a report, as it does once it knows that node as a member
	report  replica.Vitals // zero unless it reports
}

func (m *member) name() string {
	if m == nil {
		return ""
	}
	return m.Name
}

// String names the member in a sentence.
func (m *member) String() string { return cmp.Or(m.Name, "this node") }

// Answers reports whether a member answers the node whose status lists it.
func Answers(m *replica.Member) bool {
	return m.Health != nil && m.Health.SilentSeconds < silentSeconds
}

// Role returns a member's role. A silent voter may be down, or may lead behind a network partition.
func Role(m *replica.Member, leader string) string {
	switch {
	case m.Name == leader:
		return "leader"
	case m.ID == "": // added, but not joined yet
		return "awaited"
	case !m.Voter:
		return "learner"
	case !Answers(m):
		return "unknown"
	}
	return "follower"
}

// Witnesses returns the members whose own status would add to that of a member: those that send it no report, and
// those that reach a member which it does not. Usually there are none. status must be that of a member, not of a single node.
func Witnesses(status *api.Status) (names []string) {
	members := membersOf(status, nil)
	for _, m := range members {
		if !m.answers || m.Name == status.Cluster.Node {
			continue
		}
		seesMore := slices.ContainsFunc(members, func(other *member) bool {
			l, known := linkOf(m, other)
			return !other.answers && known && !l.isSilent()
		})
		if !m.reports || seesMore {
			names = append(names, m.Name)
		}
	}
	return names
}

func membersOf(status *api.Status, others []*api.Status) (members []*member) {
	if status.Cluster == nil {
		m := &member{Member: replica.Member{ReloadError: status.ReloadError}, answers: true}
		m.setReport(status.Vitals)
		return []*member{m}
	}
	for _, row := range status.Cluster.Members {
		m := &member{Member: row}
		m.learn(status, row)
		for _, other := range others {
			if other == nil || other.Cluster == nil {
				continue
			}
			for _, theirs := range other.Cluster.Members {
				if row.ID != "" && theirs.ID == row.ID {
					m.learn(other, theirs)
				}
			}
		}
		members = append(members, m)
	}
	return members
}

// learn takes a member's row in a status if it is the member's own, or the first in which the member answers.
func (m *member) learn(from *api.Status, row replica.Member) {
	isOwn := row.Name == from.Cluster.Node
	if !isOwn && (m.answers || !Answers(&row)) {
		return
	}
	m.setReport(row.Vitals)
	m.answers = true
	m.Health = row.Health
	m.ReloadError = row.ReloadError
}

func (m *member) setReport(r *replica.Vitals) {
	if r != nil {
		m.reports, m.report = true, *r
	}
}

func (j *judge) named(name string) *member {
	i := slices.IndexFunc(j.members, func(m *member) bool { return m.Name == name })
	if i < 0 {
		return nil
	}
	return j.members[i]
}

func (j *judge) voters() []*member { return filter(j.members, func(m *member) bool { return m.Voter }) }

func filter[T any](all []T, keep func(T) bool) []T {
	return slices.DeleteFunc(slices.Clone(all), func(one T) bool { return !keep(one) })
}

func every[T any](all []T, holds func(T) bool) bool { return len(filter(all, holds)) == len(all) }
