package transport

import "time"

// Traffic is the kernel's account of the connections to one peer.
type Traffic struct {
	Sent int // TCP segments with data, retransmissions included

	// Lost counts the retransmissions, less those that the peer has reported as duplicates. Such a report may
	// concern an earlier period, so Lost can be negative.
	Lost int

	ReceivedAt time.Time // when data last arrived; zero if none has
}

// tcpCounters are a socket's totals. They wrap around, so only their differences have a meaning.
type tcpCounters struct {
	sent, lost, received uint32
	sinceReceived        time.Duration
}

// TakeTraffic returns the traffic since its last call, by peer. It includes connections that have closed meanwhile.
func (s *Mesh) TakeTraffic() map[uint64]Traffic {
	for _, pc := range s.conns {
		s.countTraffic(pc)
	}
	traffic := s.traffic
	s.traffic = nil
	return traffic
}

func (s *Mesh) countTraffic(pc *PeerConn) {
	now, ok := readCounters(pc.fd)
	if !ok {
		return
	}
	if s.traffic == nil {
		s.traffic = map[uint64]Traffic{}
	}
	t := s.traffic[pc.To]
	t.Sent += int(now.sent - pc.counted.sent)
	t.Lost += int(int32(now.lost - pc.counted.lost))
	if now.received != pc.counted.received {
		t.ReceivedAt = time.Now().Add(-now.sinceReceived)
	}
	s.traffic[pc.To] = t
	pc.counted = now
}
