package sim

import (
	"time"

	"ticketing.example/cluster/internal/leadership"
)

const (
	helloInterval  = 500 * time.Millisecond
	redialInterval = 30 * time.Second
)

// newTracker returns the policy's memory for a new process.
func (n *node) newTracker() *leadership.Tracker {
	return &leadership.Tracker{
		OnTransfer: func(d leadership.Decision) {
			if d.Reason == leadership.LaggingDisk {
				n.w.seen.handOvers++
			}
			n.w.note("n%d transfers leadership to n%d: %s", n.id, d.To, reasons[d.Reason])
		},
		OnFailure: func(d leadership.Decision) { n.w.note("n%d's transfer to n%d fails", n.id, d.To) },
	}
}

var reasons = map[leadership.Reason]string{
	leadership.LaggingDisk: "its disk lags", leadership.WeakerSettings: "its settings are weaker", leadership.Unreached: "it is not reached",
}

func (n *node) runs() bool { return n.up && n.w.now >= n.pausedUntil }

func (n *node) reaches(peer *node) bool {
	return peer.runs() && !n.w.cut[[2]uint64{n.id, peer.id}] && !n.w.cut[[2]uint64{peer.id, n.id}]
}

// trackHellos makes the rounds of hellos that package cluster reports to the leadership policy.
func (w *world) trackHellos() {
	w.after(helloInterval, w.trackHellos)
	for _, n := range w.nodes {
		if n.runs() {
			n.sendHellos(n.tracker.Redial)
		}
	}
}

// sendHellos uses open connections unless it must dial. Those outlast a firewall that refuses new ones.
func (n *node) sendHellos(mustDial bool) {
	for _, peer := range n.peers() {
		since, open := n.dialed[peer.id]
		dials := !open || mustDial || n.w.now > since.add(redialInterval)
		if !n.reaches(peer) || dials && peer.refusesConnections {
			delete(n.dialed, peer.id)
			n.tracker.Unanswered(peer.id)
			continue
		}
		if dials {
			n.dialed[peer.id] = n.w.now
		}
		answer := leadership.Answer{Dialed: dials}
		if peer.writing != nil {
			answer.Writing = time.Duration(n.w.now - peer.writingSince)
		}
		for _, other := range peer.peers() {
			if peer.reaches(other) {
				answer.Connections++
			}
		}
		peer.tracker.Reached()
		n.tracker.Answered(peer.id, answer)
	}
}

// peers returns the other voters that a running node knows.
func (n *node) peers() (all []*node) {
	for _, id := range n.core.Conf().GetVoters() {
		if id != n.id {
			all = append(all, n.w.node(id))
		}
	}
	return all
}
