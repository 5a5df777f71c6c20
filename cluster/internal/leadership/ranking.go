package leadership

import (
	"iter"
	"slices"
)

// Voter is what a leader knows about another voter.
type Voter struct {
	ID     uint64
	Match  uint64 // the last log index that it has synced
	Active bool   // it has sent a Raft message within the election timeout
	Unfit  bool   // its settings are weaker than the majority's
	History

	ReportsNoLinks bool // see Tracker.ReportsNoLinks
}

// flaws is a set of reasons against a successor. A higher bit outweighs all lower ones.
type flaws uint8

const (
	notRedialed    flaws = 1 << iota // no new connection has reached it lately, so it may admit no client either
	slowDisk                         // it has reported a slow write lately
	silent                           // it has not answered the last hello
	isolated                         // it is not connected to a quorum, and so cannot win
	farBehind                        // its log is much shorter than another voter's
	hungDisk                         // it cannot write its own vote
	failedTransfer                   // a transfer to it has failed lately
)

func (s *State) flaws(v *Voter, now Instant) (all flaws) {
	add := func(flaw flaws, holds bool) {
		if holds {
			all |= flaw
		}
	}
	add(notRedialed, !v.DialedAt.isWithin(dialValidFor, now))
	add(slowDisk, v.isSlow(now))
	add(silent, v.AnswersSince == Never)
	add(isolated, !s.isQuorum(1+max(1, v.Connections))) // a count of 0 is stale, because this node is connected
	add(farBehind, slices.ContainsFunc(s.Voters, func(other Voter) bool { return other.Match > v.Match+maxEntriesBehind }))
	add(hungDisk, v.Hangs)
	add(failedTransfer, v.failedRecently(now))
	return all
}

func (v *Voter) isSlow(now Instant) bool { return v.SlowWriteAt.isWithin(slowWriteCountsFor, now) }

func (v *Voter) failedRecently(now Instant) bool { return v.FailedAt.isWithin(transferBackoff, now) }

// Successor returns the best member that can lead, or 0. It serves a leader that must give up leadership even if no
// member is better off: for a drain, its own removal, `cluster transfer`, a hung event loop, or weaker settings.
func Successor(s *State, now Instant) uint64 { return s.best(slices.Collect(s.active()), now) }

// best is the one ranking of successors: the mildest flaws, and then the longest log. It returns 0 if none is fit to lead.
func (s *State) best(voters []*Voter, now Instant) uint64 {
	var best *Voter
	for _, v := range voters {
		if !v.Unfit && (best == nil || s.outranks(v, best, now)) {
			best = v
		}
	}
	if best == nil {
		return 0
	}
	return best.ID
}

func (s *State) outranks(a, b *Voter, now Instant) bool {
	if a.failedRecently(now) && b.failedRecently(now) { // a leader that must give up tries all members in turn
		return a.FailedAt < b.FailedAt
	}
	if ofA, ofB := s.flaws(a, now), s.flaws(b, now); ofA != ofB {
		return ofA < ofB
	}
	return a.Match > b.Match
}

func (s *State) active() iter.Seq[*Voter] {
	return func(yield func(*Voter) bool) {
		for i := range s.Voters {
			if s.Voters[i].Active && !yield(&s.Voters[i]) {
				return
			}
		}
	}
}
