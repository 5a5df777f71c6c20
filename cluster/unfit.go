package cluster

import (
	"cmp"

	"ticketing.example/internal/replica"
)

// A voter whose settings are weaker than the majority's is "unfit": it votes, but must not serve clients. So one
// misconfigured node can neither admit strangers nor cut jobs short by becoming the leader.

// whyUnfit returns why a voter must not serve clients, or "" if it may.
func (t *peerTable) whyUnfit(v *view, id uint64) string {
	return cmp.Or(t.whyLessSecure(v, id), t.whyHoldsTooShort(v, id))
}

// whyLessSecure names the protection that a voter lacks and the majority has, or returns "".
func (t *peerTable) whyLessSecure(v *view, id uint64) string {
	own := t.of(id).Settings
	if own == nil {
		return ""
	}
	hasAuth := func(other *replica.Settings) bool { return other.Auth }
	if !own.Auth && t.majorityMay(v, hasAuth) {
		return "it has no AUTH_SECRET, and the majority requires one"
	}
	// If this voter has a secret, one that has none does not count, or each of the two could make the other unfit.
	hasAccess := func(other *replica.Settings) bool { return other.Access != "" && isAsSecure(other, own) }
	if own.Access == "" && t.majorityMay(v, hasAccess) {
		return "it has no ACCESS_FILE, and the majority has one"
	}
	return ""
}

// whyHoldsTooShort says that a voter's MAX_HOLD is below the majority's, or returns "". Short holds are better than
// none, so that counts only while a reachable voter could lead in its place.
func (t *peerTable) whyHoldsTooShort(v *view, id uint64) string {
	own := t.of(id).Settings
	if own == nil {
		return ""
	}
	holdsLonger := func(other *replica.Settings) bool { return other.MaxHoldSeconds > own.MaxHoldSeconds }
	if !t.majorityMay(v, holdsLonger) {
		return ""
	}
	for _, voter := range v.Voters {
		successor := t.of(voter)
		if successor.Settings == nil || !successor.isInContact() {
			continue
		}
		if holdsLonger(successor.Settings) && isAsSecure(successor.Settings, own) {
			return "its MAX_HOLD is below that of the majority"
		}
	}
	return ""
}

// majorityMay reports whether the settings of a majority of the voters may match. Voters with unknown settings count
// toward it, provided that at least one known voter matches.
func (t *peerTable) majorityMay(v *view, matches func(*replica.Settings) bool) bool {
	var matching, unknown int
	for _, voter := range v.Voters {
		switch settings := t.of(voter).Settings; {
		case settings == nil:
			unknown++
		case matches(settings):
			matching++
		}
	}
	return matching > 0 && matching+unknown > len(v.Voters)/2
}

// isAsSecure reports whether a has each protection that b has.
func isAsSecure(a, b *replica.Settings) bool {
	lacksAuth := b.Auth && !a.Auth
	lacksAccess := b.Access != "" && a.Access == ""
	return !lacksAuth && !lacksAccess
}

func (n *Node) whyLessSecure(id uint64) string {
	return n.peers.Load().whyLessSecure(n.view.Load(), id)
}

func (n *Node) whyUnfit(id uint64) string {
	return n.peers.Load().whyUnfit(n.view.Load(), id)
}

// WhyUnfitForCallers returns why this node must get no HTTP requests, or "" if it may. An unfit node would
// refuse callers that the majority accepts, or the reverse. Its MAX_HOLD does not matter, because the leader's
// applies. A leader's secret counts even without a majority, because that leader refuses the requests that this node
// would forward to it (checkGateway in tunnel.go).
func (n *Node) WhyUnfitForCallers() string {
	why := n.whyLessSecure(n.id)
	if why == "" && n.lacksLeadersSecret() {
		return "it has no AUTH_SECRET, and the leader requires one"
	}
	return why
}

func (n *Node) lacksLeadersSecret() bool {
	leader := n.peers.Load().of(n.view.Load().Lead).Settings
	return !n.cfg.Auth && leader != nil && leader.Auth
}
