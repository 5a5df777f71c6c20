package failover

import (
	"context"
	"errors"
	"time"

	"ticketing.example/client"
)

// This file computes the margin: how much lease the unluckiest job would have left in an outage.
//
// A rehearsal has a few holders. Each holds a key on its own connection, and probes the server with short locks. What an
// outage costs them depends on when they last renewed, so they can all be lucky. The margin is therefore computed for
// the worst case on each connection: a renewal that is due just as the connection is blocked.
//
//	margin = the lease that is left when a renewal is due - the time for which the connection has been blocked
//
// outage.blockedSince has the start of that time. A holder leaves that map when its probe is granted. But in the pause
// after a crash, a single node accepts renewals long before it grants anything. So while a probe waits, its holder also
// extends its key, and each success restarts the time.

// maxEarlyExpiry is the most by which a ticket of Hold expires before its lease.
const maxEarlyExpiry = 500 * time.Millisecond

// leaseAtRenewal is how much of its lease a job has left when its renewal is due.
func (r *Rehearsal) leaseAtRenewal() time.Duration {
	return r.cfg.Lease - r.renewalInterval() - min(r.cfg.Lease/10, maxEarlyExpiry)
}

// checkMargin returns the margin in the open outage, and starts the extensions that are due.
func (r *Rehearsal) checkMargin(now time.Time) (least time.Duration) {
	least = r.cfg.Lease
	for h, since := range r.open.blockedSince {
		blocked := now.Sub(since)
		least = min(least, max(r.leaseAtRenewal()-blocked, 0))
		switch {
		case h.hold.state != held: // it has no key to extend, so the other holders' extensions stand in
			r.open.countFromLastExtension(h)
		case !h.extending && blocked >= min(r.cfg.Lease/10, time.Second):
			h.extending = true
			token := h.hold.ticket.Token()
			r.running.Go(func() { r.tryExtension(h, token) })
		}
	}
	return least
}

// tryExtension extends a holder's key by its token. Its ticket does not learn of that, and so renews as a job's would.
// Closing the client ends the call, as in runProbe.
func (r *Rehearsal) tryExtension(h *holder, token uint64) {
	err := h.client.ExtendWith(context.Background(), []string{h.key}, token, r.cfg.Lease, client.Limit(1))
	r.mu.Lock()
	defer r.mu.Unlock()
	h.extending = false
	switch {
	case r.open == nil:
	case err == nil:
		r.open.lastExtension = time.Now()
		r.open.countFromLastExtension(h)
	case errors.Is(err, client.ErrNotHeld): // the client itself refuses an extension beyond MAX_HOLD, so the others stand in
		r.open.countFromLastExtension(h)
	}
}

// countFromLastExtension moves the start of h's blocked time to the last successful extension of any holder.
func (o *outage) countFromLastExtension(h *holder) {
	if since, isBlocked := o.blockedSince[h]; isBlocked && o.lastExtension.After(since) {
		o.blockedSince[h] = o.lastExtension
	}
}
