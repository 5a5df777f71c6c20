package health

import (
	"cmp"
	"slices"

	"ticketing.example/internal/api"
	"ticketing.example/internal/replica"
)

// Each member reports its link to each other member. One fault usually shows on several links, so the rules first look
// for a member that they have in common. Only the links that no such finding explains get one of their own.

// unnamed is the Fault of a link for which none is known.
const unnamed replica.LinkFault = ""

// link is one member's view of another.
type link struct {
	replica.Link
	from, to *member
}

func linkOf(from, to *member) (l link, known bool) {
	reported, known := from.report.Links[to.Name]
	return link{reported, from, to}, known
}

// reverse returns the view from the other end, which is flawless if it is unknown.
func (l link) reverse() link {
	back, _ := linkOf(l.to, l.from)
	return back
}

func (l link) isSilent() bool { return l.NeverAnswered || l.SilentSeconds >= silentSeconds }

// isBroken reports whether hellos go unanswered, Raft has no connection, or large packets are lost.
func (l link) isBroken() bool {
	return l.isSilent() || l.Disconnected || l.Fault == replica.LinkOnlySmall
}

// showsLife reports whether anything still arrives from the other end, even if it answers no hello.
func (l link) showsLife() bool { return l.SendsRaft || l.SendsHellos }

// hasExited reports whether the other end's process seems gone: its host refuses connections, and nothing arrives.
func (l link) hasExited() bool {
	return l.Disconnected && l.Fault == replica.LinkRefused && !l.showsLife()
}

// isSettled reports whether a link has been broken for long enough to name a cause.
func (l link) isSettled() bool {
	if l.mayBeOutdated() {
		return false
	}
	if l.NeverAnswered {
		return l.Fault != unnamed
	}
	return l.SilentSeconds >= settledSeconds || l.Fault == replica.LinkOnlySmall
}

// mayBeOutdated reports whether a link's fault may be from before a restart of one end. A fault on an established
// connection cannot be left over from a stop, because a stopped node accepts none.
func (l link) mayBeOutdated() bool {
	hasConnected := l.Fault == replica.LinkTimedOut || l.Fault == replica.LinkOnlySmall
	return (l.from.JustBack || l.to.JustBack) && !hasConnected
}

// isUntried reports whether the first hello is still in flight.
func (l link) isUntried() bool { return l.NeverAnswered && l.Fault == unnamed }

func failsWith(faults ...replica.LinkFault) func(link) bool {
	return func(l link) bool { return slices.Contains(faults, l.Fault) }
}

// links returns the known links that pass a test.
func (j *judge) links(wanted func(link) bool) (all []link) {
	for _, from := range j.members {
		for _, to := range j.members {
			if l, known := linkOf(from, to); known && wanted(l) {
				all = append(all, l)
			}
		}
	}
	return all
}

func (j *judge) linksTo(m *member) []link { return j.links(func(l link) bool { return l.to == m }) }

// isDown reports whether a member neither answers any other, nor sends to it.
func (j *judge) isDown(m *member) bool {
	in := j.linksTo(m)
	if m.Name == j.status.Cluster.Node || m.JustBack || every(in, link.isUntried) {
		return false
	}
	return every(in, func(l link) bool { return l.isBroken() && !l.showsLife() && l.Fault != replica.LinkOnlySmall })
}

func (j *judge) checkLinks() {
	j.checkLoss()
	j.checkRoundTrips()
	for _, m := range j.members {
		j.checkOutbound(m)
	}
	for _, m := range j.members {
		j.checkInbound(m)
	}
	for _, l := range j.links(link.isBroken) {
		if !j.isExplained(l) {
			j.addBrokenLink(l)
		}
	}
	j.checkStranded()
}

// isExplained reports whether a finding accounts for a broken link.
func (j *judge) isExplained(l link) bool {
	return slices.ContainsFunc(j.findings, func(f finding) bool {
		atOneEnd := f.concerns(l.from) || f.concerns(l.to)
		switch f.code {
		case certificateWarning:
			return isExpiryOf(f.text, l)
		case memberDown:
			return atOneEnd
		case mtuBlackHole, undialable:
			return atOneEnd && !l.hasExited() && l.Fault != replica.LinkOtherNode
		case packetLoss:
			return atOneEnd && !l.hasExited() && l.SilentSeconds < lossySilentSeconds && !l.NeverAnswered
		case linkCut, noContact:
			return f.concerns(l.from) && f.concerns(l.to)
		}
		return false
	})
}

// checkOutbound looks for a member that gets no answer from several others, although they run.
func (j *judge) checkOutbound(m *member) {
	out := j.links(func(l link) bool { return l.from == m && !l.hasExited() && !j.isExplained(l) })
	if len(out) < 2 || !every(out, link.isSettled) {
		return
	}
	hasOpenConnection := slices.ContainsFunc(out, func(l link) bool { return l.SendsRaft })
	isDialed := slices.ContainsFunc(out, func(l link) bool { return l.SendsHellos })
	switch {
	case showBlackHole(out):
		j.addBlackHole(m)
	case every(out, failsWith(replica.LinkUnreachable)) && hasOpenConnection && !isDialed:
		j.add(undialable, j.criticalOnLeader(m), m, "%s can neither make nor accept connections to members, while its open ones work: "+
			"check its firewall and its conntrack table%s", m, j.adviceToStop(m))
	}
}

// checkInbound looks for a member that no other one reaches.
func (j *judge) checkInbound(m *member) {
	all := j.linksTo(m)
	in := filter(all, func(l link) bool { return !j.isExplained(l) })
	if len(in) == 0 || !every(all, link.isBroken) {
		return
	}
	var witnesses []*member
	for _, l := range in {
		witnesses = append(witnesses, l.from)
	}
	switch {
	case slices.ContainsFunc(in, failsWith(replica.LinkOtherNode)):
		j.add(dataGone, api.Warning, m, "the node at the address of %s has empty or foreign data, and so no vote: "+
			"start it with its own data, but never with an old copy, "+orReplace, m)
		j.add(memberDown, api.Warning, m, "%s %s with its own data", m, silence(in))
	case j.isDown(m):
		j.add(memberDown, api.Warning, m, "%s %s%s", m, silence(in), adviceIfDown(in))
	case showBlackHole(in):
		j.addBlackHole(m)
	case !slices.ContainsFunc(in, link.isSettled): // too early to name a cause
	case every(in, failsWith(replica.LinkRefused, replica.LinkUnreachable, unnamed)):
		severity := api.Warning
		isConfirmed := len(filter(in, failsWith(replica.LinkRefused, replica.LinkUnreachable))) >= min(2, len(j.voters())-1)
		if isConfirmed { // else the fault may be that of the only witness
			severity = j.criticalOnLeader(m)
		}
		j.add(undialable, severity, m, "%s runs, but %s cannot connect to its peer port: check its firewall and its conntrack table%s",
			m, list(witnesses), j.adviceToStop(m))
	}
}

// showBlackHole reports whether the common end of some links loses large packets. One link does not tell which end does.
func showBlackHole(links []link) bool {
	suspicious := filter(links, failsWith(replica.LinkOnlySmall, replica.LinkTimedOut, unnamed))
	return len(suspicious) >= 2 && slices.ContainsFunc(suspicious, failsWith(replica.LinkOnlySmall))
}

// silence says for how long none of the links has had an answer.
func silence(in []link) string {
	silent := filter(in, func(l link) bool { return l.isSilent() && !l.NeverAnswered })
	switch {
	case len(silent) > 0:
		latest := slices.MinFunc(silent, func(a, b link) int { return cmp.Compare(a.SilentSeconds, b.SilentSeconds) })
		return "has not answered for " + age(latest.SilentSeconds)
	case slices.ContainsFunc(in, link.isSilent):
		return "has not answered yet"
	}
	return "is not connected"
}

// orReplace has its condition, because a replacement discards data that a quorum may need.
const orReplace = "or replace it if its data is lost for good and the others serve"

func adviceIfDown(in []link) string {
	if !slices.ContainsFunc(in, link.isSettled) {
		return ": start it, unless it is restarting"
	}
	for _, l := range filter(in, link.isSettled) {
		switch l.Fault {
		case replica.LinkUnreachable:
			return ", and neither does its host: start it, repair the network, " + orReplace
		case replica.LinkTimedOut:
			return ", although its port accepts connections: its process is probably frozen, so send it SIGCONT, or restart it"
		case replica.LinkFailed:
			return " (" + l.Error + "): correct that, start it, " + orReplace
		}
	}
	return ": start it, " + orReplace
}

// adviceToStop applies to a leader that cannot tell its own network's fault from one of all members, and so stays.
func (j *judge) adviceToStop(m *member) string {
	if m != j.leader {
		return ""
	}
	return "; if it stays the leader and the others are sound, stop it"
}

func (j *judge) addBlackHole(m *member) {
	severity := j.criticalOnLeader(m)
	if m.Settings != nil && m.Settings.ClientTLS == "off" { // without a TLS handshake, a client's packets are small
		severity = api.Warning
	}
	j.add(mtuBlackHole, severity, m, "large packets to or from %s are lost, while small ones pass (an MTU black hole): "+
		"lower its MTU, or repair its network%s", m, j.adviceToStop(m))
}

func (j *judge) addBrokenLink(l link) {
	if !l.isSettled() && l.reverse().isSettled() {
		l = l.reverse()
	}
	back, backIsKnown := linkOf(l.to, l.from)
	add := func(format string, args ...any) { j.addLink(linkCut, api.Warning, l.to, l.from, format, args...) }
	switch {
	case !l.isSettled():
		j.addLink(noContact, api.Warning, l.to, l.from, "%s has no contact with %s, as is usual just after a stop or start: "+
			"ask again in a few seconds, and see their logs if this lasts", l.from, l.to)
	case l.Fault == replica.LinkOnlySmall:
		add("large packets between %s and %s are lost, while small ones pass (an MTU black hole): lower their MTU, or repair that link", l.from, l.to)
	case l.Fault == replica.LinkFailed:
		add("%s cannot connect to %s (%s): correct that before a node restarts", l.from, l.to, l.Error)
	case l.Fault == replica.LinkTimedOut:
		add("%s runs, but its answers do not reach %s in time: check the network between them for delay and loss", l.to, l.from)
	case backIsKnown && !back.isBroken():
		add("%s cannot connect to %s, although the other direction works: check the firewalls between them", l.from, l.to)
	default:
		add("the link between %s and %s is cut, while both run: repair the network or the firewalls between them", l.from, l.to)
	}
}

// checkStranded needs a bad link of the leader too, because a cron job that passes a follower twice looks stranded.
func (j *judge) checkStranded() {
	if j.leader == nil || !j.has(j.leader, linkCut, packetLoss) {
		return
	}
	witnesses := filter(j.members, func(m *member) bool { return m != j.leader && m.report.Stranded })
	if len(witnesses) > 0 {
		j.add(clientsStranded, api.Warning, j.leader, "clients keep coming back to %s, so they may not reach the leader %s: "+
			"if it still leads in 15 s and all clients reach the other members, run `ticketing cluster transfer`", list(witnesses), j.leader)
	}
}
