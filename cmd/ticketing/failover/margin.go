package failover

import (
	"context"
	"errors"
	"time"

	"ticketing.example/client"
)

// What an outage costs a job depends on when the job last renewed, so a few holders can all be lucky. This file follows
// the unluckiest job instead: on each holder's connection, one whose renewal was due just as the outage began.
//
// That job can renew once the holder's probe is granted. But in the pause after a crash, a single node accepts renewals
// long before it grants anything. So while a probe waits, its holder also extends its key, to see whether that works.

// maxEarlyExpiry is the most by which a ticket of Hold expires before its lease.
const maxEarlyExpiry = 500 * time.Millisecond

// leaseAtRenewal is how much of its lease a job has left when its renewal is due.
func (r *Rehearsal) leaseAtRenewal() time.Duration {
	return r.cfg.Lease - r.renewalInterval() - min(r.cfg.Lease/10, maxEarlyExpiry)
}

// inspectUnserved returns the lease that the unluckiest job has left in the open outage, and starts the extensions that
// are due.
func (r *Rehearsal) inspectUnserved(now time.Time) (least time.Duration) {
	least = r.cfg.Lease
	for h, since := range r.open.unserved {
		blocked := now.Sub(since)
		least = min(least, max(r.leaseAtRenewal()-blocked, 0))
		switch {
		case h.hold.state != held:
			r.open.assumeRenewal(h)
		case !h.extending && blocked >= min(r.cfg.Lease/10, time.Second):
			h.extending = true
			token := h.hold.ticket.Token()
			r.running.Go(func() { r.tryExtension(h, token) })
		}
	}
	return least
}

// tryExtension extends a holder's key beside its ticket, which therefore keeps its deadline and its time of renewal.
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
		r.open.assumeRenewal(h)
	case errors.Is(err, client.ErrNotHeld): // the client itself refuses an extension beyond MAX_HOLD, so this proves nothing
		r.open.assumeRenewal(h)
	}
}

// assumeRenewal notes that a job on h's connection could have renewed at the last extension of any holder.
func (o *outage) assumeRenewal(h *holder) {
	if since, isUnserved := o.unserved[h]; isUnserved && o.lastExtension.After(since) {
		o.unserved[h] = o.lastExtension
	}
}
