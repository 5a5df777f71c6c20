package health

import (
	"fmt"
	"slices"
	"strings"

	"ticketing.example/internal/api"
	"ticketing.example/internal/replica"
)

// quotasNamed bounds the full quotas that a report lists.
const quotasNamed = 4

// limits describes each reason for a refusal, except quotas and STATE_DIR, which have findings of their own.
var limits = []struct{ reason, what, cure string }{
	{"connections", "new clients at MAX_CONNECTIONS or a user's max_connections", "see who has most with `ticketing connections`, or raise the limit (MAX_CONNECTIONS is at most 8,192)"},
	{replica.AcceptErrors, "new clients for lack of file descriptors or memory", "see its log, and raise the limit"},
	{"keys", "acquires at its limit of held keys", "see `ticketing keys`; hold fewer, or on a single node raise MAX_KEYS"},
	{"waiters", "acquires at MAX_TOTAL_WAITERS", "see what clients wait for with `ticketing keys`, or raise the limit"},
	{"queue_full", "acquires of a key that has MAX_WAITERS", "see its holder with `ticketing keys`, or raise the limit"},
	{"acquires_in_flight", "acquires because too many are in flight", "send fewer at once, or find out why locks are slow"},
	{"tokens", "acquires for lack of fencing tokens", "see its log"},
}

// LimitsOf returns a report that has only the limits and quotas which admit nothing now. It leaves out those on requests
// in flight, which a healthy server touches under load.
func LimitsOf(s *api.Status) (p replica.ProcessVitals) {
	for _, g := range s.Gauges {
		if !g.Open && slices.Contains([]string{"connections", "keys", "waiters"}, g.Name) {
			p.Closed = append(p.Closed, g.Name)
		}
	}
	for _, q := range s.Quotas {
		if !q.Open && q.Limit > 0 { // a limit of 0 is always reached, on purpose
			p.FullQuotas = append(p.FullQuotas, q.Name)
		}
	}
	if more := len(p.FullQuotas) - quotasNamed; more > 0 {
		p.FullQuotas = append(p.FullQuotas[:quotasNamed], fmt.Sprint(more, " more"))
	}
	return p
}

func (j *judge) checkLimits(m *member) {
	r := &m.report
	for _, limit := range limits {
		switch {
		case slices.Contains(r.Closed, limit.reason):
			j.add(limitReached, api.Warning, m, "%s refuses %s: %s", m, limit.what, limit.cure)
		case slices.Contains(r.Refused, limit.reason):
			j.add(limitReached, api.Warning, m, "%s has just refused %s: %s", m, limit.what, limit.cure)
		}
	}
	if slices.Contains(r.Refused, "state") && j.status.StateError == "" {
		j.add(stateFailing, api.Warning, m, "%s has just refused leases that it could not write to STATE_DIR: see its log, and check that disk", m)
	}
	if m == j.leader {
		j.checkQuotas(m)
	}
}

// checkQuotas warns only of refusals, because a team may use all of its quota.
func (j *judge) checkQuotas(m *member) {
	const cure = "have the holders release keys, or raise the quota in ACCESS_FILE"
	severity := api.Notice
	if slices.Contains(m.report.Refused, "quota") {
		severity = api.Warning
	}
	switch {
	case len(m.report.FullQuotas) > 0:
		j.add(quotaFull, severity, m, "a quota is full, so acquires get busy (%s): %s", strings.Join(m.report.FullQuotas, ", "), cure)
	case severity == api.Warning:
		j.add(quotaFull, severity, m, "%s has just refused acquires at a quota, which ticketing_quota_refusals_total names: %s", m, cure)
	}
}
