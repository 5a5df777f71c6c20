package failover

import (
	"runtime"
	"time"
)

const (
	// tick is the monitor's period, and so the resolution of the figures about leases.
	tick = 100 * time.Millisecond
	// lagTolerance is how late a tick may be on a host that has enough CPU.
	lagTolerance = 50 * time.Millisecond
	// renewalGrace is how long a renewal may take before it is overdue.
	renewalGrace = maxEarlyExpiry + minSlowAfter
)

// lag measures for how long this process has not run when it wanted to, because it was short of CPU or paused.
type lag struct {
	tickDue        time.Time
	total, longest time.Duration
}

// at returns the total lag. It includes a tick that is overdue, because after a pause any goroutine may run first.
func (l *lag) at(now time.Time) time.Duration {
	if late := now.Sub(l.tickDue); late > lagTolerance {
		return l.total + late
	}
	return l.total
}

func (l *lag) handleTick(now time.Time) {
	total := l.at(now)
	l.longest = max(l.longest, total-l.total)
	l.total, l.tickDue = total, now.Add(tick)
}

func (r *Rehearsal) monitor() {
	for r.sleep(tick) {
		runtime.Gosched() // a timer's goroutine jumps the run queue, and would not see how long the clients wait in it
		r.mu.Lock()
		switch r.phase {
		case connecting:
			r.lag.handleTick(time.Now())
		case measuring, finishing:
			r.inspect(time.Now())
		}
		r.mu.Unlock()
	}
}

// inspect is one tick of the monitor.
func (r *Rehearsal) inspect(now time.Time) {
	r.lag.handleTick(now)
	for _, h := range r.holders {
		if h.probe != nil && r.isSlow(h.probe, now) {
			r.markUnserved(h)
		}
	}
	leftOfHolders := r.inspectHolds(now)
	left := leftOfHolders
	if r.open != nil {
		left = min(left, r.checkMargin(now))
	}
	r.result.LeastLeaseLeft = min(r.result.LeastLeaseLeft, left.Seconds())
	r.timeline.addTick(now.Sub(r.began), r.unserved(), left)
	if r.open == nil {
		return
	}
	r.open.LeastLeaseLeft = min(r.open.LeastLeaseLeft, left.Seconds())
	renewalOverdue := leftOfHolders < r.cfg.Lease-r.renewalInterval()-renewalGrace
	if r.unserved() == 0 && (!renewalOverdue || now.Sub(r.open.ended) > faultGap) {
		r.closeOutage(now)
	}
}

// inspectHolds records renewals, and ends the holds that are to be taken again. It returns the least lease that a
// holder can have had left since the last tick.
func (r *Rehearsal) inspectHolds(now time.Time) (least time.Duration) {
	least = r.cfg.Lease
	healthy := r.seemsHealthy(now)
	for _, h := range r.holders {
		current := h.hold
		if current.state == released {
			continue
		}
		left := max(current.deadline.Sub(now), 0)
		renewalDue := left <= r.cfg.Lease-r.renewalInterval()
		expiresAtMaxHold := false
		if renewalDue { // asking each ticket at each tick would cost much CPU
			current.recordDeadline(now)
			justRenewed := current.confirmed == now
			expiresAtMaxHold = !justRenewed && current.ticket.AtMaxHold()
		}
		if !expiresAtMaxHold { // such a hold runs down without any fault
			least = min(least, left)
		}
		r.maybeRetake(current, now, healthy, expiresAtMaxHold)
	}
	return least
}

// maybeRetake ends a hold that expires at MAX_HOLD or has reached its retakeAt, so that its holder takes the key again.
// Unless the servers seem healthy, it ends none, and puts retakeAt off by one renewal interval.
func (r *Rehearsal) maybeRetake(current *hold, now time.Time, healthy, expiresAtMaxHold bool) {
	retakeDue := !current.retakeAt.IsZero() && now.After(current.retakeAt)
	switch {
	case healthy && (expiresAtMaxHold || retakeDue):
		current.end()
	case retakeDue:
		current.retakeAt = current.retakeAt.Add(r.renewalInterval())
	}
}

// seemsHealthy reports whether holders may give up their keys. One that did so in an outage would escape the loss of
// its lease, so a suspicion is enough.
func (r *Rehearsal) seemsHealthy(now time.Time) bool {
	for _, h := range r.holders {
		awaitsProbe := h.probe != nil && now.Sub(h.probe.began) >= r.probes.slowAfter/2
		awaitsKey := h.hold.state == released && now.Sub(h.hold.endedAt) >= r.probes.slowAfter
		if awaitsProbe || awaitsKey {
			return false
		}
	}
	return r.open == nil
}

// Status is a snapshot of a running rehearsal.
type Status struct {
	Elapsed    time.Duration
	Holding    int // clients that have their keys, or are taking them again without a loss
	Unserved   int // clients that an outage keeps waiting
	LeasesLost int
	Violations int
	Outages    []Outage // those that are over
}

// Status returns the state of the rehearsal, without the first seen outages.
func (r *Rehearsal) Status(seen int) Status {
	r.mu.Lock()
	defer r.mu.Unlock()
	s := Status{Elapsed: time.Since(r.began), Unserved: r.unserved(), LeasesLost: r.result.LeasesLost, Violations: r.result.Violated()}
	for _, h := range r.holders {
		if h.hold.state != lapsed {
			s.Holding++
		}
	}
	for _, o := range r.outages[seen:] {
		if o != r.open {
			s.Outages = append(s.Outages, o.Outage)
		}
	}
	return s
}
