package admin

import (
	"ticketing.example/internal/api"
	"ticketing.example/server/health"
)

// The metrics that package health derives from a status.
var (
	findingsDesc        = desc("health_findings", "Warnings and critical findings of `ticketing health`, as this node sees them.", "code")
	mayStopDesc         = desc("health_may_stop", "Voters that may stop, as this member sees it.")
	quorumRoundTripDesc = desc("health_quorum_round_trip_seconds", "Round trip from this member to its nearest quorum, to the millisecond; also 0 if it reaches none.")
)

// health sends the verdict on a status. It asks no witness, so that a scrape never waits for another node.
func (s sink) health(status *api.Status) {
	verdict := health.Judge(status)
	counts := map[string]float64{}
	for _, f := range verdict.Findings {
		if f.Severity != api.Notice {
			counts[f.Code]++
		}
	}
	for _, code := range health.Codes() {
		s.gauge(findingsDesc, counts[code], code)
	}
	if status.Cluster != nil {
		s.gauge(mayStopDesc, float64(verdict.MayStop))
		s.gauge(quorumRoundTripDesc, health.QuorumRoundTrip(status))
	}
}
