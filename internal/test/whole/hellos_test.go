//go:build linux && portable

package whole

import (
	"time"

	"ticketing.example/cluster/core"
)

// maxHelloRoundTrip lets a hello connect, shake hands and get its answer within its timeout of 2 s.
const maxHelloRoundTrip = 2 * sec / 3

// addHellos stands in for cluster/hello.go, and feeds the leadership policy. Each hello dials.
func (p *process) addHellos(cfg *core.Config) {
	tracker := newLike(cfg.Tracker)
	cfg.Tracker = tracker
	p.sendHellos = func() {
		for _, n := range p.w.members {
			if n == p.node {
				continue
			}
			peer := p.greet(n)
			if peer == nil {
				tracker.Unanswered(n.id)
				continue
			}
			answer := zeroArgument(tracker.Answered)
			answer.Dialed, answer.RoundTrip = true, p.roundTrip(n)
			answer.Answering = peer.answering()
			answer.Connections = len(answer.Answering)
			answer.Stranded = peer.stranded.HasStranded(time.Now())
			tracker.Answered(n.id, answer)
			tracker.Reached()
			if n.id == p.core.Leader() {
				p.stranded.SetCut(len(p.answering()) > len(answer.Answering), time.Now())
			}
		}
	}
}

// newLike and zeroArgument return values of types that are internal to another directory.
func newLike[T any](*T) *T                         { return new(T) }
func zeroArgument[T any](func(uint64, T)) (zero T) { return zero }

func (n *node) roundTrip(to *node) time.Duration {
	return n.w.net.Delay(n.host, to.host) + n.w.net.Delay(to.host, n.host)
}

// greet returns the process that answers a hello, or nil.
func (n *node) greet(to *node) *process {
	if !n.w.net.Reaches(n.host, to.host) || n.roundTrip(to) > maxHelloRoundTrip {
		return nil
	}
	return to.process.Load()
}

func (n *node) answering() (ids []uint64) {
	for _, other := range n.w.members {
		if other != n && n.greet(other) != nil {
			ids = append(ids, other.id)
		}
	}
	return ids
}
