package admin

import (
	"slices"
	"sync"
	"time"

	"ticketing.example/internal/base/inflight"
	"ticketing.example/internal/replica"
	"ticketing.example/loop"
	"ticketing.example/server/health"
)

// maxHungFiles bounds a report, which members send to each other.
const maxHungFiles = 4

// observer keeps the part of the node's report that comes from the event loops, so that a hello to another member
// need not wait for them.
type observer struct {
	mu        sync.Mutex
	latest    replica.ProcessVitals
	wasReady  bool                 // tells a server that is stopping from one that is starting
	refusals  map[string]uint64    // the highest counts seen, by reason; nil before the first snapshot
	refusedAt map[string]time.Time // when each count last rose
}

// Observe updates the result of Vitals. The node calls it every second.
func (s *Server) Observe(snap *loop.Snapshot, now time.Time) {
	status := makeStatus(snap, s.build, 0, now)
	counts := status.Totals.Refusals
	counts[replica.AcceptErrors] = snap.AcceptErrors

	p := health.LimitsOf(status)
	p.CertificateExpired = snap.TLS != nil && !snap.TLS.NotAfter.IsZero() && now.After(snap.TLS.NotAfter)

	o := &s.observer
	o.mu.Lock()
	defer o.mu.Unlock()
	p.Refused = o.noteRefusals(counts, now)
	o.latest = p
	o.wasReady = o.wasReady || snap.Ready || snap.Draining
}

// noteRefusals returns the reasons whose count has risen within replica.VitalsWindow.
func (o *observer) noteRefusals(counts map[string]uint64, now time.Time) (recent []string) {
	if o.refusals == nil {
		o.refusals = counts
		o.refusedAt = map[string]time.Time{}
	}
	for reason, count := range counts {
		if count > o.refusals[reason] {
			o.refusals[reason] = count
			o.refusedAt[reason] = now
		}
		if now.Sub(o.refusedAt[reason]) < replica.VitalsWindow {
			recent = append(recent, reason)
		}
	}
	slices.Sort(recent)
	return recent
}

// Vitals describes this process. It waits for no event loop and no file.
func (s *Server) Vitals() replica.ProcessVitals {
	s.observer.mu.Lock()
	p, wasReady := s.observer.latest, s.observer.wasReady
	s.observer.mu.Unlock()

	p.Version = s.build.Version
	p.Stopping = wasReady && !s.source.Ready()
	p.Volatility = s.volatility
	p.HungLoop = s.hung()
	p.StateDiskFull = s.stateDiskFull != nil && s.stateDiskFull()
	hung := inflight.OlderThan(inflight.HungAfter)
	for _, w := range hung[:min(len(hung), maxHungFiles)] {
		p.HungFiles = append(p.HungFiles, replica.HungFile{Path: w.Path, Effect: w.Effect, Seconds: w.Age.Seconds()})
	}
	return p
}
