package sim

import (
	"time"

	"ticketing.example/cluster/internal/leadership"
)

const (
	helloInterval  = 500 * time.Millisecond
	redialInterval = 30 * time.Second
	dialTimeout    = time.Second
	helloTimeout   = 2 * time.Second
)

// newTracker returns the policy's memory for a new process.
func (n *node) newTracker() *leadership.Tracker {
	return &leadership.Tracker{
		OnTransfer: func(d leadership.Decision) {
			if d.Reason == leadership.LaggingDisk {
				n.w.seen.handOvers++
			}
			if d.To == 0 {
				n.w.note("n%d resigns: %s", n.id, reasons[d.Reason])
				return
			}
			n.w.note("n%d transfers leadership to n%d: %s", n.id, d.To, reasons[d.Reason])
		},
		OnFailure: func(d leadership.Decision) { n.w.note("n%d's transfer to n%d fails", n.id, d.To) },
	}
}

var reasons = map[leadership.Reason]string{
	leadership.LaggingDisk: "its disk lags", leadership.WeakerSettings: "its settings are weaker", leadership.Unreached: "it is not reached",
	leadership.LateProofs: "its proofs are late", leadership.StrandedClients: "clients are stranded",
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

func (n *node) sendHellos(mustDial bool) {
	for _, other := range n.w.nodes {
		if !n.lists(other) {
			n.tracker.Forget(other.id)
		}
	}
	for _, peer := range n.peers() {
		if n.w.now >= n.helloEnds[peer.id] {
			n.sendHello(peer, mustDial)
		}
	}
}

// sendHello uses an open connection unless it must dial. That outlasts a firewall that refuses new ones.
func (n *node) sendHello(peer *node, mustDial bool) {
	since, open := n.dialed[peer.id]
	dials := !open || mustDial || n.w.now > since.add(redialInterval)
	took, inTime := n.helloTime(peer, dials)
	if !inTime || !peer.up || dials && peer.refusesConnections {
		delete(n.dialed, peer.id)
		n.endHello(peer, took, func() { n.tracker.Unanswered(peer.id) })
		return
	}
	if dials {
		n.dialed[peer.id] = n.w.now
	}
	answer := peer.answerHello()
	answer.Dialed, answer.RoundTrip = dials, took
	n.endHello(peer, took, func() { n.tracker.Answered(peer.id, answer) })
}

// helloTime draws how long a hello takes, or takes to fail. A new connection needs two more round trips, for TCP and TLS.
func (n *node) helloTime(peer *node, dials bool) (took time.Duration, inTime bool) {
	if peer.up && !peer.runs() {
		return helloTimeout, false
	}
	took = n.w.roundTrip(n.id, peer.id)
	if took >= tcpUserTimeout || (dials && took > dialTimeout) {
		return dialTimeout, false
	}
	if dials {
		took += n.w.roundTrip(n.id, peer.id) + n.w.roundTrip(n.id, peer.id)
	}
	return min(took, helloTimeout), took <= helloTimeout
}

func (n *node) endHello(peer *node, after time.Duration, record func()) {
	if after == 0 {
		record()
		return
	}
	n.helloEnds[peer.id] = n.w.now.add(after)
	boot := n.boot
	n.w.after(after, func() {
		if n.boot == boot {
			n.deliver(record)
		}
	})
}

func (n *node) answerHello() (answer leadership.Answer) {
	n.tracker.Reached()
	if n.writing != nil {
		answer.Writing = time.Duration(n.w.now - n.writingSince)
	}
	for _, other := range n.peers() {
		if n.reaches(other) {
			answer.Connections++
		}
		if n.tracker.Of(other.id).AnswersSince != leadership.Never {
			answer.Answering = append(answer.Answering, other.id)
		}
	}
	answer.Stranded = n.stranded.HasStranded(n.w.now.time())
	return answer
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
