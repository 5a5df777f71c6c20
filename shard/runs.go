package shard

import (
	"bytes"

	"ticketing.example/lease"
)

// A run is a hold that says how a job has ended (jobs.go): it was kept, or it is unfinished, which means that it has
// ended with the flag running. This file reports runs to the history and to the counters of key groups.

// LastRuns has the times at which a shard last saw a run of a listed key, one that equals an entry of KEY_GROUPS. 0 means never.
type LastRuns struct{ Kept, Unfinished lease.Instant }

// LastRuns returns the live times, in the order of Config.Groups.All; read them on the shard's goroutine.
func (s *Shard) LastRuns() []LastRuns { return s.lastRuns }

// forListedKeys calls f with the times of each of the keys that is listed.
func (s *Shard) forListedKeys(keys []byte, f func(*LastRuns)) {
	if s.groups == nil {
		return
	}
	for key := range bytes.SplitSeq(keys, []byte{' '}) {
		if group := s.groups.Index(key); s.shortHolds[group].isListed(key) {
			f(&s.lastRuns[group])
		}
	}
}

// pendingRun has all that is reported of a run, so that the report can outlive the entry.
type pendingRun struct {
	Note
	isCounted bool      // its key group has counted the hold already
	kept      *LastRuns // if set, the run was kept, and only Note.At is reported, to this key
}

// stampKept sets the time of the last kept run for each of the keys that is listed, and reports whether any is.
//
// A kept run is stamped at its keep, when it is restored, and at its end, because a node can die before it is scraped.
func (s *Shard) stampKept(at lease.Instant, keys []byte) (isListed bool) {
	s.forListedKeys(keys, func(times *LastRuns) {
		isListed = true
		s.submitRun(pendingRun{Note: Note{At: at}, kept: times})
	})
	return isListed
}

// endUnfinished reports a run that has ended without a keep.
func (s *Shard) endUnfinished(n Note, e *entry) {
	n.Unfinished = true
	s.submitRun(pendingRun{Note: n, isCounted: e.flags&counted != 0})
}

// submitRun reports a run, in a cluster only once it is committed.
//
// A leader that was frozen reads old releases and keeps, and sees leases expire that their holders are renewing at its
// successor. Their times would be later than those of the successor's runs. A leader that has been replaced commits nothing.
func (s *Shard) submitRun(run pendingRun) {
	if s.journal == nil {
		s.reportRun(&run)
		return
	}
	run.Keys = bytes.Clone(run.Keys)
	s.journal.runs.Push(run)
}

func (s *Shard) reportRun(run *pendingRun) {
	if run.kept != nil {
		run.kept.Kept = run.At
		return
	}
	if s.groups != nil {
		first, _, _ := bytes.Cut(run.Keys, []byte{' '})
		c := &s.groupCounters[s.groups.Index(first)]
		c.Unfinished++
		if !run.isCounted {
			countHold(c, false, run.Ending == ByExpiry, run.Waited, run.Held)
		}
	}
	s.forListedKeys(run.Keys, func(times *LastRuns) { times.Unfinished = run.At })
	if s.observer != nil {
		s.observer.Observe(run.Note)
	}
}

// PendingRuns returns how many runs have had to wait for a commit so far.
func (s *Shard) PendingRuns() uint64 {
	return s.journal.reportedRuns + uint64(s.journal.runs.Len())
}

// ConfirmRuns tells the shard that the records are committed which it had when PendingRuns returned upTo.
func (s *Shard) ConfirmRuns(upTo uint64) {
	for j := s.journal; j.reportedRuns < upTo; j.reportedRuns++ {
		run := j.runs.Pop()
		s.reportRun(&run)
	}
}
