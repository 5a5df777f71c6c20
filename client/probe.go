package client

import (
	"time"

	"ticketing.example/codec"
)

// probe narrows down when a waiting acquire was granted (§2.11).
//
// A ticket must not outlast the server's lease, but a grant can be delayed in transit for any length of time.
// So the client counts the lease from an instant that is certainly before the grant, at first the acquire's
// send time. After a long wait, that would leave nothing of the lease.
//
// So while an acquire waits, the client periodically sends a probe: a release of token 0 for the same key,
// which the server always answers with "not held". The replies for one key keep their order on a connection. If
// the probe's reply comes first, the key had not been granted when the probe was sent, and the lease counts
// from then. A session has at most one probe per key in flight.
type probe struct {
	sentAt instant  // 0 until the probe is sent
	owners []uint64 // owner IDs of the acquires that share this probe
}

// probeInterval returns the time between two probes, which grows with the number of calls, to limit the load.
// A ticket loses up to that much of its lease.
func (s *session) probeInterval(leaseSeconds uint8) time.Duration {
	lease := time.Duration(leaseSeconds) * time.Second
	return min(max(lease/10, time.Duration(s.active)*probeSpacing), lease/3)
}

// maybeProbe schedules a probe for the in-flight acquire k if one is due or nearly due, so that acquires share
// timer wake-ups and probes. It returns when to call it again.
func (s *session) maybeProbe(k *call, now instant) instant {
	interval := s.probeInterval(k.firstLease)
	if k.probeAt > now.add(interval/4) {
		return k.probeAt
	}
	p := s.probes[k.key]
	if p == nil {
		p = &probe{}
		s.probes[k.key] = p
		s.toProbe = append(s.toProbe, k.key)
	}
	if p.sentAt != 0 { // a probe is in flight for other acquires
		k.probeAt = now.add(interval)
		return k.probeAt
	}
	p.owners = append(p.owners, k.id)
	k.probeAt = never
	return never
}

// encodeProbes appends the probes that are to be sent.
func (s *session) encodeProbes(now instant, out []byte) []byte {
	if len(s.toProbe) == 0 {
		return out
	}
	n := min(len(s.toProbe), batchFrames)
	for _, key := range s.toProbe[:n] {
		s.probes[key].sentAt = now
		out = codec.AppendRelease(out, 0, key)
	}
	s.toProbe = append(s.toProbe[:0], s.toProbe[n:]...)
	if len(s.toProbe) > 0 {
		s.wakeWriter()
	}
	return out
}

// matchProbe handles the reply to a probe, and returns when the next probe is due. ok is false if none was in
// flight.
func (s *session) matchProbe(key []byte) (next instant, ok bool) {
	p := s.probes[string(key)]
	if p == nil || p.sentAt == 0 {
		return never, false
	}
	delete(s.probes, string(key))
	next = never
	for _, owner := range p.owners {
		if k := s.acquires[owner]; k != nil {
			k.sentAt = max(k.sentAt, p.sentAt) // the lease counts from k.sentAt
			k.probeAt = p.sentAt.add(s.probeInterval(k.firstLease))
			next = min(next, k.probeAt)
		}
	}
	return next, true
}
