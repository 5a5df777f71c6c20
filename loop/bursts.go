package loop

import (
	"bytes"
	"cmp"
	"net/netip"
	"slices"
	"sync"

	"ticketing.example/lease"
)

// bursts bounds the memory of replies that backpressure cannot bound (protocol.md §7.6).
//
// The server stops reading a client that has maxDue unsent replies. But its waits and its suspended grants still get
// their outcomes, thousands at once, and then no other limit counts them. An output with more than maxDue replies is a
// burst, and all bursts share maxBurstBytes. Beyond that, some are evicted: their clients are disconnected at their
// next checkReader, unless they have caught up by then.
//
// Only sessions whose sockets are full come here, so the mutex is off the hot path.
type bursts struct {
	mu    sync.Mutex
	all   []*burst // without the evicted ones
	total int      // the sum of their sizes
}

// burst is the account of one session's output. Writing size or isEvicted needs bursts.mu; only the session's loop
// writes size.
type burst struct {
	party     party
	since     lease.Instant
	size      int // the most bytes that the output has had since its last compaction
	isEvicted bool
}

// party is a user of ACCESS_FILE or, for a client that is none, a host.
type party struct {
	user string
	host netip.Addr
}

func partyOf(s *session) party {
	if s.user != nil {
		return party{user: s.user.Name}
	}
	return party{host: s.addr.Addr()}
}

// cost ranks bursts by memory and age. So a small burst outlasts a large one, and a client that keeps up outlasts
// one that does not.
func (b *burst) cost(now lease.Instant) float64 {
	return float64(b.size) * (now.Sub(b.since) + readerCheckInterval).Seconds()
}

func (bs *bursts) add(b *burst) {
	bs.mu.Lock()
	defer bs.mu.Unlock()
	bs.all = append(bs.all, b)
	bs.total += b.size
}

func (bs *bursts) resize(b *burst, size int) {
	bs.mu.Lock()
	defer bs.mu.Unlock()
	if !b.isEvicted {
		bs.total += size - b.size
	}
	b.size = size
}

func (bs *bursts) remove(b *burst) {
	bs.mu.Lock()
	defer bs.mu.Unlock()
	if !b.isEvicted {
		bs.unlist(b)
	}
}

func (bs *bursts) unlist(b *burst) {
	i := slices.Index(bs.all, b)
	bs.all = slices.Delete(bs.all, i, i+1)
	bs.total -= b.size
}

// enforceLimit evicts bursts until the others fit, and reports whether b is evicted. The last burst stays whatever its
// size, because the limits on waiters and keys bound a single one.
func (bs *bursts) enforceLimit(now lease.Instant, b *burst) (isEvicted bool) {
	bs.mu.Lock()
	defer bs.mu.Unlock()
	for bs.total > maxBurstBytes && len(bs.all) > 1 {
		victim := bs.chooseVictim(now)
		victim.isEvicted = true
		bs.unlist(victim)
	}
	return b.isEvicted
}

// chooseVictim returns the costliest burst of the party whose bursts take the most memory.
func (bs *bursts) chooseVictim(now lease.Instant) *burst {
	sizeOfParty := map[party]int{}
	for _, b := range bs.all {
		sizeOfParty[b.party] += b.size
	}
	return slices.MaxFunc(bs.all, func(a, b *burst) int {
		return cmp.Or(cmp.Compare(sizeOfParty[a.party], sizeOfParty[b.party]), cmp.Compare(a.cost(now), b.cost(now)))
	})
}

// trackBurst begins, resizes or ends the burst of s after a write. The HTTP API's own connection has none: it serves
// all users, and always reads.
func (l *loop) trackBurst(s *session) {
	o := &s.out
	switch {
	case s.trusted:
	case o.replies <= maxDue:
		o.compact()
		l.endBurst(o)
	case o.burst == nil:
		o.burst = &burst{party: partyOf(s), since: l.now, size: o.size()}
		l.srv.bursts.add(o.burst)
	case o.size() > o.burst.size:
		l.srv.bursts.resize(o.burst, o.size())
	case o.size() < o.burst.size/2:
		o.compact()
		l.srv.bursts.resize(o.burst, o.size())
	}
}

func (l *loop) endBurst(o *output) {
	if o.burst != nil {
		l.srv.bursts.remove(o.burst)
		o.burst = nil
	}
}

func (o *output) size() int { return len(o.frames.B) + len(o.ledger.B) }

// compact frees the memory of the frames that were sent, which sentFrames only slices off.
func (o *output) compact() {
	if o.frames != nil {
		o.frames.B = bytes.Clone(o.frames.B)
		o.ledger.B = bytes.Clone(o.ledger.B)
	}
}
