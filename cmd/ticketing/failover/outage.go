package failover

import (
	"cmp"
	"time"
)

// minOutageToSpread is the shortest outage after which so many clients renew together that they must be spread again.
const minOutageToSpread = time.Second

// outage is the state behind an Outage.
//
// It opens when a probe is slow or has needed a new connection, and is dated back to the oldest probe that waits.
// Every holder then probes at once, and counts as unserved until its grant. The last of these grants ends the
// outage. But a renewal may be retried a little later, so the outage stays open for the figures about leases until
// no renewal is overdue.
type outage struct {
	Outage
	first        *probe
	blockedSince map[*holder]time.Time // the unserved holders, and when each was last known to be able to renew
	ended        time.Time             // valid once blockedSince is empty

	lastExtension time.Time // when tryExtension last succeeded; zero if it has not
}

// unserved returns how many holders the open outage waits for.
func (r *Rehearsal) unserved() int {
	if r.open == nil {
		return 0
	}
	return len(r.open.blockedSince)
}

// markUnserved adds a holder with a troubled probe to the open outage, or opens one.
func (r *Rehearsal) markUnserved(h *holder) {
	if r.open != nil {
		if _, known := r.open.blockedSince[h]; !known {
			r.open.blockedSince[h] = h.probe.began
		}
		return
	}
	o := &outage{first: r.oldestProbe(), blockedSince: make(map[*holder]time.Time, len(r.holders))}
	o.Began = o.first.began
	o.From = o.Began.Sub(r.began).Seconds()
	o.LeastLeaseLeft = r.cfg.Lease.Seconds()
	r.open, r.outages = o, append(r.outages, o)
	r.timeline.current.Unserved = len(r.holders) // the outage may be over before the next tick
	for _, each := range r.holders {
		o.blockedSince[each] = o.Began
		r.maybeProbe(each, onlyProbe)
	}
}

func (r *Rehearsal) markServed(h *holder, now time.Time) {
	if r.unserved() == 0 {
		return
	}
	delete(r.open.blockedSince, h)
	if r.unserved() == 0 {
		r.endOutage(now)
		// Check at once whether the server has forgotten its locks, however low Config.Rate is.
		r.running.Go(func() { r.tryAnotherKey(h) })
	}
}

func (r *Rehearsal) endOutage(now time.Time) {
	o := r.open
	o.ended = now
	o.Seconds = now.Sub(o.Began).Seconds()
	o.Lag = (r.lag.at(now) - o.first.lag).Seconds()
	if !o.first.firstGrantAt.IsZero() {
		o.FirstGrant = new(o.first.firstGrantAt.Sub(o.Began).Seconds())
	}
}

// closeOutage completes the open outage. Holders are still unserved only if the run ends.
func (r *Rehearsal) closeOutage(now time.Time) {
	o := r.open
	o.Unserved = r.unserved()
	if o.Unserved > 0 {
		r.endOutage(now)
		o.Reason = o.reason()
	}
	if o.Seconds >= minOutageToSpread.Seconds() {
		r.spreadRenewals(now)
	}
	o.blockedSince, r.open = nil, nil
}

// reason says why one of the holders is not served.
func (o *outage) reason() string {
	for h := range o.blockedSince {
		if err := cmp.Or(h.client.Unavailable(), h.probe.err); err != nil {
			return err.Error()
		}
	}
	return "the server is connected, but grants nothing"
}

// outageThatCost returns the outage to which a lost lease belongs, or nil. If a server has forgotten a lock, its
// holder learns that only from the first renewal after the outage.
func (r *Rehearsal) outageThatCost(lost *hold) *outage {
	if len(r.outages) == 0 {
		return nil
	}
	last := r.outages[len(r.outages)-1]
	forgotten := lost.isValidAt(time.Now()) && lost.confirmed.Before(last.ended)
	if last == r.open || last.Unserved > 0 || forgotten {
		return last
	}
	return nil
}
