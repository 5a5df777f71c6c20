// Package health judges a node or a cluster. It turns a status into a verdict, findings with their cures, and the
// number of voters that may stop. `ticketing health`, the status commands and the dashboard all show its result.
//
// It is pure, and only reports: nothing in the server acts on a verdict.
//
// Reading order: thresholds.go and codes.go are the tables. members.go gathers what is known about each member.
// node.go, limits.go, links.go, quality.go and cluster.go have the rules, and tolerance.go the number.
package health

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/dustin/go-humanize/english"

	"ticketing.example/internal/api"
	"ticketing.example/internal/base/timeconv"
)

// judge holds the evidence and the findings of one call of Judge.
type judge struct {
	status   *api.Status // from the node that was asked
	members  []*member
	leader   *member // nil if there is none; a single node leads itself
	findings []finding

	hasAskedWitnesses bool // the caller has tried to get their statuses
}

type finding struct {
	code         code
	severity     api.Level
	member, peer *member  // either may be nil
	sharedBy     []string // names of the members that it concerns alike
	text         string
}

// Judge returns the verdict on a single node, or on the cluster of a member. The statuses of its Witnesses fill in what
// that member does not know. Those that are nil, or of another cluster, are ignored.
func Judge(status *api.Status, others ...*api.Status) *api.Health {
	j := &judge{status: status, members: membersOf(status, others), hasAskedWitnesses: len(others) > 0}
	if status.Cluster == nil {
		j.leader = j.members[0]
		j.checkSingleNode()
	} else {
		j.leader = j.findLeader()
		j.checkCertificates() // each check may rely on the findings of those before it
		j.checkLinks()
		j.checkCluster()
	}
	for _, m := range j.members {
		j.checkMember(m)
	}
	j.checkReadiness()
	slices.SortStableFunc(j.findings, func(a, b finding) int { return cmp.Compare(a.rank(), b.rank()) })
	return j.result()
}

// Failure returns the verdict for a status that could not be had.
func Failure(err error) *api.Health {
	return &api.Health{Verdict: api.Unknown, Summary: err.Error(), Findings: []api.Finding{}, Members: []api.MemberHealth{}}
}

func (j *judge) add(c code, severity api.Level, m *member, format string, args ...any) {
	j.addLink(c, severity, m, nil, format, args...)
}

func (j *judge) addLink(c code, severity api.Level, m, peer *member, format string, args ...any) {
	j.findings = append(j.findings, finding{code: c, severity: severity, member: m, peer: peer, text: fmt.Sprintf(format, args...)})
}

// has reports whether a finding with one of the codes concerns m.
func (j *judge) has(m *member, codes ...code) bool {
	return slices.ContainsFunc(j.findings, func(f finding) bool { return f.concerns(m) && slices.Contains(codes, f.code) })
}

// rank orders findings by their code, with all notices last.
func (f finding) rank() int {
	if f.severity == api.Notice {
		return len(codes) + int(f.code)
	}
	return int(f.code)
}

func (f finding) concerns(m *member) bool {
	return f.member == m || f.peer == m || slices.Contains(f.sharedBy, m.name())
}

// criticalOnLeader is the severity of a fault that keeps a member from serving clients.
func (j *judge) criticalOnLeader(m *member) api.Level {
	if m == j.leader {
		return api.Critical
	}
	return api.Warning
}

func isWorse(a, b api.Level) bool {
	order := []api.Level{api.OK, api.Notice, api.Warning, api.Critical}
	return slices.Index(order, a) > slices.Index(order, b)
}

func (j *judge) result() *api.Health {
	h := &api.Health{Verdict: api.OK, Leader: j.leader.name(), Findings: []api.Finding{}, Members: []api.MemberHealth{}}
	for _, f := range j.findings {
		h.Findings = append(h.Findings, api.Finding{
			Code: codes[f.code].name, Severity: f.severity, Member: f.member.name(), Peer: f.peer.name(), Text: f.text,
		})
		if f.severity != api.Notice && isWorse(f.severity, h.Verdict) {
			h.Verdict = f.severity
		}
	}
	for _, m := range j.members {
		h.Members = append(h.Members, j.describe(m))
	}
	if j.status.Cluster == nil {
		h.Summary = singleSummaries[h.Verdict]
		return h
	}
	h.Node = j.status.Cluster.Node
	h.Voters = len(j.voters())
	h.MayStop = j.mayStop()
	h.Summary = j.summary(h)
	if j.isRaftSilent() {
		h.Verdict = api.Unknown
	}
	return h
}

var singleSummaries = map[api.Level]string{
	api.OK:       "the node serves",
	api.Warning:  "the node serves, but needs attention",
	api.Critical: "the node does not serve",
}

func (j *judge) summary(h *api.Health) string {
	answering := filter(j.members, func(m *member) bool { return m.answers })
	switch {
	case j.isRaftSilent():
		return h.Node + " cannot tell the state of its cluster: ask another member"
	case j.leader == nil && h.Voters > 1 && len(answering) == 1:
		return h.Node + " reaches no other member, and finds no leader; if others run, ask them too"
	case j.leader == nil:
		return h.Node + " finds no leader that serves"
	case h.Verdict == api.Critical && j.has(j.leader, mtuBlackHole, undialable, certificateExpired):
		return h.Leader + " leads, but new clients probably cannot connect to it"
	case h.Verdict == api.Critical:
		return h.Leader + " leads, but does not serve"
	case h.Voters < 3:
		return fmt.Sprintf("%s leads; a cluster of %s cannot lose a node", h.Leader, english.Plural(h.Voters, "voter", ""))
	case h.MayStop == 0:
		return h.Leader + " leads, but the cluster cannot lose another node"
	case h.Verdict == api.Warning:
		return fmt.Sprintf("%s leads, and the cluster can lose %s, but needs attention", h.Leader, english.Plural(h.MayStop, "node", ""))
	}
	return fmt.Sprintf("%s leads, and the cluster can lose %s", h.Leader, english.Plural(h.MayStop, "node", ""))
}

func (j *judge) describe(m *member) api.MemberHealth {
	d := api.MemberHealth{
		Name: m.Name, Role: Role(&m.Member, j.leader.name()), Version: m.report.Version,
		State: "healthy", Severity: api.OK, Answers: m.answers,
	}
	switch {
	case j.status.Cluster == nil:
		d.Role = "single"
	case !m.answers:
		d.State = "unknown"
	case !m.Voter:
		d.State = "catching up"
	}
	for _, f := range j.findings {
		if f.code == volatile { // such a member is healthy
			continue
		}
		if !f.concerns(m) || !isWorse(f.severity, d.Severity) {
			continue
		}
		// Causes sort first. So a critical finding after a warning raises the severity, but keeps the warning's state.
		if d.Severity != api.Warning {
			d.State = codes[f.code].state
		}
		d.Severity = f.severity
	}
	return d
}

// list joins the names of members, as in "n1, n2 and n3".
func list(members []*member) string {
	var names []string
	for _, m := range members {
		names = append(names, m.Name)
	}
	return english.WordSeries(names, "and")
}

// age formats seconds roughly, as in "42 s" or "3 min".
func age(seconds float64) string {
	switch d := timeconv.FromSeconds(seconds); {
	case d < 2*time.Minute:
		return fmt.Sprintf("%d s", d/time.Second)
	case d < 2*time.Hour:
		return fmt.Sprintf("%d min", d/time.Minute)
	default:
		return fmt.Sprintf("%d h", d/time.Hour)
	}
}
