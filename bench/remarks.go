package bench

import (
	"bytes"
	"fmt"
	"maps"
	"slices"
)

// writeRemarks writes a line for each fact that a reader needs to interpret the figures.
func (r *Result) writeRemarks(b *bytes.Buffer) {
	remark := func(n int64, format string) {
		if n > 0 {
			fmt.Fprintf(b, format+"\n", withCommas(float64(n)))
		}
	}
	b.WriteString("\n")
	if r.Interrupted {
		b.WriteString("interrupted: partial results\n")
	}
	if r.Paused > 0 {
		fmt.Fprintf(b, "bench itself was paused for %.1f s, by Ctrl-Z or for lack of CPU; the figures include that time\n", r.Paused)
	}
	if r.Setup.Rate > 0 {
		_, verdict := r.judgeRate()
		fmt.Fprintln(b, verdict)
	}
	if limit := r.generatorLimit(); limit != "" {
		fmt.Fprintln(b, limit)
	}
	if r.Seconds > 0 && r.Counts.Replies() == 0 {
		b.WriteString("nothing was measured: no reply arrived in that time")
		if r.Ends.Count == 0 {
			b.WriteString("; the server has stalled, or --duration is too short for --hold or --rate")
		}
		b.WriteString("\n")
	}
	if r.Setup.Wait > 0 { // for a try-lock, a timeout is a regular answer
		remark(r.Counts.Timeout, "%s attempts timed out, but count in attempts/s")
	}
	remark(r.Counts.Busy, "%s attempts were refused as busy, but count in attempts/s; ticketing status on the server names the limit, such as MAX_WAITERS")
	remark(r.Unsent, "%s scheduled attempts were missed")
	if r.Setup.Rate > 0 {
		remark(r.Late, "%s attempts were due and answered only after the end; their latencies are counted")
	} else {
		remark(r.Late, "%s requests stalled, and were answered only after the end; their latencies are counted")
	}
	remark(r.Unanswered, "%s requests were not answered when the run ended, and not due")
	remark(r.Indeterminate, "%s requests were not answered because their connection closed")
	if r.Ends.Count > 0 {
		fmt.Fprintf(b, "%d connections closed during the run:\n", r.Ends.Count)
		for _, cause := range r.endCauses() {
			fmt.Fprintf(b, "  %s\n", cause)
		}
	}
	lostServer := r.Ends.Count > 0 && r.Counts.Replies() > 0
	if lostServer || r.ViolationCounts[Lost] > 0 {
		b.WriteString("bench does not reconnect; to test a leader that moves or falls silent, use ticketing bench failover\n")
	}
}

// endCauses returns a line for each reason why connections closed.
func (r *Result) endCauses() (lines []string) {
	if r.EndCauses == nil { // the result is from an earlier release
		return r.Ends.Reasons
	}
	for _, cause := range slices.Sorted(maps.Keys(r.EndCauses)) {
		lines = append(lines, fmt.Sprintf("%d × %s", r.EndCauses[cause], cause))
	}
	return lines
}

// saturatedShare is the share of its time that a thread or a CPU must be busy to count as a possible limit.
const saturatedShare = 0.8

// minCPUSeconds is the shortest measurement whose CPU time says anything. In a shorter one, a thread is busy with its
// first requests.
const minCPUSeconds = 0.1

// generatorLimit returns a line of text if the run may have measured a limit of its own, and else "".
func (r *Result) generatorLimit() string {
	s := &r.Setup
	isSustained := r.Sustained != nil && *r.Sustained
	isSelfTest := s.InProcess && s.Rate == 0 // both sides share the host at full speed, by design
	if r.Seconds <= 0 || isSustained || isSelfTest {
		return ""
	}
	slots := float64(s.Connections * s.Pipeline)
	slotsNeeded := s.Rate * r.grantedShare() * s.Hold // only a grant occupies its slot for the hold
	switch {
	case slotsNeeded > slots && !s.queuesForAKey(slots):
		return fmt.Sprintf("bench is the limit: with this --hold, --connections × --pipeline allows at most %s grants/s", rateText(slots/s.Hold))
	case r.Seconds < minCPUSeconds:
		return ""
	case r.CPU.Process > saturatedShare*r.Seconds*float64(r.Host.CPUs):
		return "bench may be the limit: it has used most of its host's CPU time"
	case r.CPU.Generator > saturatedShare*r.Seconds*float64(s.Threads):
		remark := "bench may be the limit: its threads were busy most of the time"
		if s.Threads < min(s.Connections, MaxThreads) { // a thread needs a connection of its own
			remark += "; raise --threads"
		}
		return remark
	}
	return ""
}

// queuesForAKey reports whether so many attempts at once keep the hottest key held. More of them would then only
// lengthen its queue.
func (s *Setup) queuesForAKey(attempts float64) bool {
	keysInUse := attempts * float64(max(s.SetSize, 1))
	return s.Wait > 0 && keysInUse*hottestShare(s.Dist, s.Keys) >= 1
}

// grantedShare returns the share of the attempts that were granted, or 1 if there were none.
func (r *Result) grantedShare() float64 {
	if r.Counts.Attempts() == 0 {
		return 1
	}
	return float64(r.Counts.Granted) / float64(r.Counts.Attempts())
}
