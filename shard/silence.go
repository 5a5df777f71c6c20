package shard

import (
	"time"

	"ticketing.example/lease"
)

// A holder that renews its lease in the background, and then misses a renewal, is silent: its process is dead, frozen or
// cut off. Only operators are told of that.
//
// An entry has no room for a flag that says whether its holder renews. So an extension that promises no further one
// sets leaseSeconds to 0. Nothing else needs that field after such an extension.

const (
	// A client renews after a third of its lease, and a job at least this often (client-rules.md, §5.2 and §13).
	maxJobRenewalInterval = 10 * time.Second
	// renewalSlack is how late a renewal may be. It leaves time for a reconnect.
	renewalSlack = 3 * time.Second
)

// promisesRenewal reports whether the extension x, which is not yet applied to e, shows that its holder renews by itself.
func promisesRenewal(e *entry, x *Extension) bool {
	if x.IsJob || e.flags&running != 0 {
		return true
	}
	lengthensFirstLease := e.flags&(extended|restored) == 0 && x.Seconds > uint32(e.leaseSeconds)
	return x.Renew && !lengthensFirstLease
}

// isSilent reports whether the holder of e has missed a renewal.
func (s *Shard) isSilent(now lease.Instant, e *entry) bool {
	isJob := e.flags&running != 0
	isRenewed := e.flags&(extended|kept|restored) == extended && e.leaseSeconds != 0
	if !isJob && !isRenewed || e.deadline == lease.Never {
		return false
	}
	whole := lease.Seconds(e.leaseSeconds)
	if e.deadline.Add(whole) > e.granted.Add(s.maxHold) { // renewals stop before MAX_HOLD
		return false
	}
	interval := whole / 3
	if isJob {
		interval = min(interval, maxJobRenewalInterval)
	}
	return now.Sub(e.heard()) > interval+renewalSlack
}
