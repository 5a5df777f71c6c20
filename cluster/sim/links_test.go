package sim

import "time"

const (
	retransmitAfter = 200 * time.Millisecond // TCP's shortest timeout, which doubles with each loss
	tcpUserTimeout  = 3 * time.Second
)

// link is one direction between two sites, each of which has one node. Like TCP, it keeps the order of Raft's
// messages, and turns a lost packet into a delay. A healthy link has no entry in world.links.
type link struct {
	was, delay   time.Duration // the delay changes evenly from one to the other
	since, until moment        // the time of that change
	loss         float64
	blocked      bool // a firewall drops the connections that are dialed in this direction; Raft then uses the other
	lastArrival  moment
}

func (w *world) link(from, to uint64) *link {
	key := [2]uint64{from, to}
	if w.links[key] == nil {
		w.links[key] = &link{}
	}
	return w.links[key]
}

func (l *link) delayAt(now moment) time.Duration {
	if now >= l.until {
		return l.delay
	}
	return l.was + time.Duration(float64(l.delay-l.was)*float64(now-l.since)/float64(l.until-l.since))
}

func (l *link) changeDelay(now moment, to, within time.Duration) {
	l.was = l.delayAt(now)
	l.delay, l.since, l.until = to, now, now.add(within)
}

// transit draws the time that a link's faults add to one packet. It is an hour if the link is cut.
func (w *world) transit(from, to uint64) time.Duration {
	key := [2]uint64{from, to}
	l := w.links[key]
	switch {
	case w.cut[key]:
		return time.Hour
	case l == nil:
		return 0
	}
	took := l.delayAt(w.now)
	for wait := retransmitAfter; took < tcpUserTimeout && w.chance(l.loss); wait *= 2 {
		took += wait
	}
	return took
}

// roundTrip is for a connection that a has dialed.
func (w *world) roundTrip(a, b uint64) time.Duration {
	if l := w.links[[2]uint64{a, b}]; l != nil && l.blocked {
		return time.Hour
	}
	return w.transit(a, b) + w.transit(b, a)
}

// arrival draws when a Raft message arrives. It returns false if its connection times out first.
func (w *world) arrival(from, to uint64) (moment, bool) {
	at := w.now.add(50*time.Microsecond + w.upTo(w.delay))
	l := w.links[[2]uint64{from, to}]
	if l == nil {
		return at, true
	}
	took := w.transit(from, to)
	if took >= tcpUserTimeout {
		return 0, false
	}
	l.lastArrival = max(l.lastArrival, at.add(took))
	return l.lastArrival, true
}

// kill is a crash of the process alone. Its host closes the connections, and refuses new ones.
func (n *node) kill() {
	w := n.w
	n.crash()
	for _, peer := range w.nodes {
		closed, ok := w.arrival(n.id, peer.id)
		if !ok || w.cut[[2]uint64{n.id, peer.id}] {
			continue
		}
		w.at(closed, func() { peer.deliver(func() { peer.core.Disconnected(n.id) }) })
		for i := range time.Duration(10) {
			w.at(closed.add((i+1)*5*time.Millisecond), func() { peer.refusedBy(n.id) })
		}
	}
}
