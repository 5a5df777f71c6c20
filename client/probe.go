package client

import (
	"time"

	"ticketing.example/codec"
)

// probe is a release with token 0 for a key that attempts wait for. Its answer,
// always N, proves that none of them had been granted when the probe was sent:
// the answers for one key keep their order on a connection (§2.11).
type probe struct {
	sentAt instant  // 0: not yet
	owners []uint64 // of the attempts that it is for
}

// probeInterval is how long after a probe the next one is sent. A grant's lease
// counts from the last one that was answered, so it costs the caller as much.
func (s *session) probeInterval(leaseSeconds uint8) time.Duration {
	lease := time.Duration(leaseSeconds) * time.Second
	return min(max(lease/10, time.Duration(s.active)*probeSpacing), lease/3)
}

// maybeProbe has a probe sent for a flying acquire when it is time, or nearly so:
// calls that are due at about the same time share a look of the keeper, and those
// for the same key a probe. It returns when to look again.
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
	if p.sentAt != 0 { // under way for others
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

// matchProbe takes the answer to a probe. It returns when the next one is due,
// and reports false when there was none.
func (s *session) matchProbe(key []byte) (next instant, ok bool) {
	p := s.probes[string(key)]
	if p == nil || p.sentAt == 0 {
		return never, false
	}
	delete(s.probes, string(key))
	next = never
	for _, owner := range p.owners {
		if k := s.acquires[owner]; k != nil {
			k.since = max(k.since, p.sentAt)
			k.probeAt = p.sentAt.add(s.probeInterval(k.firstLease))
			next = min(next, k.probeAt)
		}
	}
	return next, true
}
