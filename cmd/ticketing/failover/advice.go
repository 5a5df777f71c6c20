package failover

import (
	"math"
	"time"
)

// The rule for leases of docs/guide/guarantees.md: leaseFactor × (outage + searchSeconds).
const (
	leaseFactor   = 1.5
	searchSeconds = 4 // for a client to find a server

	// The advice is never below these, however short the outage.
	leastLeaseSeconds    = 10
	leastTLSLeaseSeconds = 30

	// faultGap is the time between two faults below which they count as one outage.
	faultGap = 5 * time.Second
)

// adviseLease returns the lease that the longest outage asks for, or 0 if the tested lease is enough.
func (r *Result) adviseLease() float64 {
	longest := r.longestOutage()
	needed := math.Ceil(leaseFactor * (longest + searchSeconds))
	switch {
	case longest == 0 || needed <= r.Setup.Lease:
		return 0
	case r.Setup.TLS:
		return max(needed, leastTLSLeaseSeconds)
	}
	return max(needed, leastLeaseSeconds)
}

// longestOutage returns the longest time that a lease had to outlast, in seconds.
func (r *Result) longestOutage() (longest float64) {
	var joined Outage
	for _, o := range r.Outages {
		if o.Unserved > 0 { // it never ended, so no lease is known to outlast it
			continue
		}
		if o.Lag > o.Seconds/2 { // it says more about this host than about the servers
			continue
		}
		if joined.Seconds == 0 || o.From-(joined.From+joined.Seconds) >= faultGap.Seconds() {
			joined = o
		}
		joined.Seconds = o.From + o.Seconds - joined.From
		joined.LeastLeaseLeft = min(joined.LeastLeaseLeft, o.LeastLeaseLeft)
		longest = max(longest, joined.secondsWithoutRenewals(r.Setup.Lease))
	}
	return longest
}

// secondsWithoutRenewals returns for how long renewals failed. Usually that is the whole outage. But after a crash, a
// single node grants nothing for a whole lease, while it already accepts renewals. That outage grows with the lease,
// so advice based on its length could never be met. If no lease ran out, and less of it was used up than the outage
// lasted, renewals must have worked. The result is then the part used up, less the third that passes before a renewal.
func (o *Outage) secondsWithoutRenewals(lease float64) float64 {
	leaseUsed := lease - o.LeastLeaseLeft
	if o.LeastLeaseLeft > 0 && leaseUsed < o.Seconds {
		return leaseUsed - lease/3
	}
	return o.Seconds
}
