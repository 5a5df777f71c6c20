package sim

import (
	"slices"
	"time"
)

// A finale judges liveness. The cluster has recovered from the random faults, and now a minority of its disks goes bad
// for good. Grants must go on at once. If that meets a second fault, they must resume after one election.
type finale struct {
	maxGap time.Duration // the longest time without a grant; 0 before the finale
}

// finaleDelay follows the random faults. For so long, a slow write of theirs counts against a successor
// (leadership's slowWriteCountsFor).
const finaleDelay = 10 * time.Second

const (
	promptGap   = 300 * time.Millisecond
	electionGap = 7 * time.Second // the leader's lag, a failed transfer, and an election with split votes
	outage      = 13 * time.Second
)

// requireLeader returns the leader, or fails the run and returns nil.
func (w *world) requireLeader() *node {
	leader := w.leader()
	if leader == nil {
		w.judge.wrong("no node leads after the faults")
	}
	return leader
}

func (w *world) beginFinale() {
	leader := w.requireLeader()
	if leader == nil {
		return
	}
	var followers []*node
	for _, id := range leader.core.Conf().GetVoters() {
		if id != leader.id {
			followers = append(followers, w.node(id))
		}
	}
	if len(followers) < 2 || w.replacing || slices.ContainsFunc(followers, func(n *node) bool { return !n.up }) {
		return
	}
	w.rng.Shuffle(len(followers), func(i, j int) { followers[i], followers[j] = followers[j], followers[i] })
	w.seen.finales++
	w.judge.lastGrant, w.finale = w.now, finale{maxGap: electionGap}
	w.probe()
	w.after(time.Second, func() { w.playFinale(leader, followers) })
}

func (w *world) playFinale(leader *node, followers []*node) {
	hangSoon := func(n *node) {
		within := []time.Duration{time.Microsecond, 10 * time.Millisecond, 400 * time.Millisecond}[w.rng.IntN(3)]
		w.after(w.upTo(within), func() { n.fault.hungUntil = w.endsAt.add(time.Hour) })
	}
	changeMembers := func() {
		if len(followers) >= 3 {
			_ = leader.core.Remove(memberOf(followers[0].id))
		} else {
			leader.addMember()
		}
	}
	switch kind := w.rng.IntN(8); {
	case kind == 0: // all disks hang, and come back together
		w.finale.maxGap = outage + time.Second
		for _, n := range w.nodes {
			n.fault.hungUntil = w.now.add(outage)
		}
		term := leader.core.Term()
		w.after(outage+2*time.Second, func() {
			if leader.core.Term() != term || w.leader() != leader {
				w.judge.wrong("the leader has changed, although no other node was better off")
			}
		})
	case kind == 1: // the leader's own disk is needed
		a, b := leader.id, followers[0].id
		w.cut[[2]uint64{a, b}], w.cut[[2]uint64{b, a}] = true, true
		hangSoon(leader)
	case kind == 2 && len(followers) >= 4: // a follower with a hung disk must find the next leader
		hangSoon(followers[0])
		w.after(w.upTo(11*time.Second), leader.crash)
	case kind <= 4 && w.wrong.operator:
		for _, n := range followers { // so that the ranking prefers a new member
			n.refusesConnections = kind == 4
		}
		leader.deliver(changeMembers)
		hangSoon(leader)
	case kind == 5 && w.wrong.operator: // the disk has the change and a grant behind it, but hangs before their commit index
		leader.deliver(changeMembers)
		w.askForFreeKey()
		leader.backlog.AfterSync(func() { leader.fault.hungUntil = w.endsAt.add(time.Hour) })
	default:
		w.finale.maxGap = promptGap
		voters := slices.Insert(followers, w.rng.IntN(3), leader)
		for _, n := range voters[:(len(voters)-1)/2] {
			n.fault.slowUntil, n.fault.slowBy = w.endsAt.add(time.Hour), w.upTo(4*time.Second)
			if w.chance(0.5) {
				hangSoon(n)
			}
		}
	}
}

// probe asks the leader for a free key, again and again.
func (w *world) probe() {
	if gap := time.Duration(w.now - w.judge.lastGrant); gap > w.finale.maxGap {
		w.judge.wrong("no grant for %v", gap)
	}
	if w.now >= w.endsAt.add(-3*time.Second) {
		w.checkRedirects()
		return
	}
	w.after(100*time.Millisecond, w.probe)
	w.askForFreeKey()
}

func (w *world) askForFreeKey() {
	if n := w.leader(); n != nil {
		r := w.requestFreeKey()
		n.deliver(func() { n.server.handle(r) })
	}
}

// checkRedirects requires all voters to send clients to the leader, whatever their disks do.
func (w *world) checkRedirects() {
	leader := w.leader()
	if leader == nil || w.anyCut() {
		return
	}
	for _, id := range leader.core.Conf().GetVoters() {
		if n := w.node(id); n.up && n != leader && n.core.Redirect() != leader.id {
			w.judge.wrong("node %d sends clients to node %d, and node %d leads", id, n.core.Redirect(), leader.id)
		}
	}
}

func (f *finale) transferFailed(n *node) {
	if f.maxGap != 0 {
		n.w.judge.wrong("node %d has chosen a successor that cannot lead", n.id)
	}
}
