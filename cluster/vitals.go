package cluster

import (
	"slices"
	"time"

	"ticketing.example/cluster/core"
	"ticketing.example/internal/replica"
)

// A node puts a report on itself and its links into each answer to a member's hello. Package server/health judges
// the reports. No decision of the cluster depends on them.

const (
	// A message is a sign of life if it came signOfLifeAfter later than a member's last answer, since a member that
	// has died was still sending just after that answer. It counts for signOfLifeFor.
	signOfLifeAfter = 2 * helloInterval
	signOfLifeFor   = 3 * time.Second

	// When a member returns after absentAfter or longer, the reports of the others may still describe its absence for
	// justBackFor: each must first greet it, and then be greeted by this node.
	absentAfter = 3 * time.Second
	justBackFor = 3 * time.Second

	// raftHangsAfter is how long the Raft goroutine may take no sample.
	raftHangsAfter = 5 * time.Second
)

// ownVitals returns this node's report. It waits for no other goroutine.
func (n *Node) ownVitals() *replica.Vitals {
	v, recent := n.view.Load(), n.sampler.read()
	leader, _ := v.member(v.Lead)
	r := &replica.Vitals{
		Term: v.Term, Leader: leader.Name, Serving: v.Role == core.Leading && n.notifier.isServing(), NotReady: n.whyNotReady(),
		DataGone: n.dataGone.Load(), Stranded: n.cfg.Stranded.HasStranded(time.Now()),
		Typical: recent.typical, Links: map[string]replica.Link{},
	}
	if n.cfg.Vitals != nil {
		r.ProcessVitals = n.cfg.Vitals()
	}
	if r.Serving {
		r.StalledSeconds = roundedSeconds(recent.stalled)
	}
	if !recent.at.IsZero() && time.Since(recent.at) > raftHangsAfter {
		r.Serving = false
		r.NotReady = "its Raft loop does not respond"
	}
	for _, m := range v.Members {
		if m.ID != 0 && m.ID != n.id {
			r.Links[m.Name] = n.describeLink(m.ID, recent.links[m.ID])
		}
	}
	return r
}

func (n *Node) describeLink(id uint64, traffic linkTraffic) replica.Link {
	h := n.peers.Load().of(id)
	isSignOfLife := func(at time.Time) bool {
		return at.After(h.answeredAt.Add(signOfLifeAfter)) && time.Since(at) < signOfLifeFor
	}
	link := replica.Link{
		NeverAnswered: h.answeredAt.IsZero(), Disconnected: !h.answeredAt.IsZero() && !n.isConnected(id),
		SendsRaft: isSignOfLife(traffic.ReceivedAt), SendsHellos: isSignOfLife(h.traitsAt),
	}
	if !link.NeverAnswered {
		link.SilentSeconds = roundedSeconds(time.Since(h.answeredAt))
	}
	if len(h.roundTrips) == keptRoundTrips { // the first ones include a new connection
		link.RoundTripSeconds = roundedSeconds(slices.Min(h.roundTrips))
	}
	if traffic.Lost > 0 {
		link.Loss = float64(traffic.Lost) / float64(max(traffic.Sent, traffic.Lost))
		link.LossySeconds = traffic.lossySamples
	}
	failure := n.lastFailure(id)
	link.Fault, link.Error = failure.fault, failure.text
	if _, drops := n.links.dropsLarge.Load(id); drops && link.Fault == "" {
		link.Fault = replica.LinkOnlySmall
	}
	return link
}

func (n *Node) isJustBack(name string) bool {
	m, _ := n.view.Load().named(name)
	return name != n.cfg.Node && time.Since(n.peers.Load().of(m.ID).backAt) < justBackFor
}

// vitalsOf returns a member's report, or nil if that member does not answer, or does not know this node yet.
func (n *Node) vitalsOf(name string) *replica.Vitals {
	if name == n.cfg.Node {
		return n.ownVitals()
	}
	m, _ := n.view.Load().named(name)
	h := n.peers.Load().of(m.ID)
	if time.Since(h.answeredAt) > unreachableAfter {
		return nil
	}
	return h.Vitals
}

// roundedSeconds drops fractions of a millisecond, which keeps a hello short.
func roundedSeconds(d time.Duration) float64 { return float64(d.Milliseconds()) / 1000 }
