//go:build linux && portable

package whole

import (
	"cmp"
	"errors"
	"fmt"
	"math"
	"slices"
	"strings"
	"time"

	"ticketing.example/client"
	"ticketing.example/internal/test/chaos/history"
	"ticketing.example/internal/test/simnet"
)

// The numbers of "Mild faults" in docs/guide/guarantees.md.
const (
	outageGap   = 5 * sec  // faults that are closer together count as one outage
	returnTime  = 4 * sec  // a lock survives an outage of two thirds of its lease, less this
	requeueTime = 15 * sec // a free key is granted to a wait that outlasts the outage by this
)

const forever = history.Instant(math.MaxInt64)

// claim is a hold as its caller was told it. Its fields are under world.mu once it has begun.
type claim struct {
	history.Claim
	who        string
	lease      time.Duration
	wantsSlots bool
	holds      []uint64        // the token of each permit
	stopped    <-chan struct{} // closed when its job has ended; nil: it is not a job
	freed      bool            // an operator has freed the key, which ends all promises
}

func (w *world) newClaim(who, key string) *claim {
	return &claim{Claim: history.Claim{Key: key, Limit: 1, Told: []string{who}}, who: who, lease: pick(w, w.leases...)}
}

// begin notes a grant. holds has the token of each permit.
func (w *world) begin(c *claim, token uint64, holds []uint64, stopped <-chan struct{}) {
	w.trace("%s holds %s under token %d: holds %v, slots %v", c.who, c.Key, token, holds, c.Slots)
	c.holds = holds
	w.locked(func() {
		c.Token, c.From, c.To, c.stopped = token, w.now(), forever, stopped
		w.claims = append(w.claims, c)
	})
}

// rely notes until when the caller relies on its lock.
func (w *world) rely(c *claim, until history.Instant) {
	w.locked(func() {
		if !c.freed {
			c.To = until
		}
	})
}

// deny notes that a holder was told within its lease that it holds nothing.
func (w *world) deny(c *claim, what string) {
	w.locked(func() { c.Denied, c.Told = true, append(c.Told, what+" got N") })
}

func (w *world) crashedSince(t history.Instant) (crashed bool) {
	w.locked(func() { crashed = w.crashed > 0 && w.crashed >= t })
	return crashed
}

// outage is the time of some faults.
type outage struct {
	from, to history.Instant // the outage as the promise counts it; to is forever while it lasts
	over     history.Instant // all nodes serve again, and any pause has ended
	onlyDrop bool
	ofDisk   bool
}

// beginOutage notes faults that strike together, until end is called.
func (w *world) beginOutage(all []fault) (end func()) {
	struck := len(all)
	all = slices.DeleteFunc(slices.Clone(all), func(f fault) bool { return f.kind == harmless })
	o := &outage{from: w.now(), to: forever, over: forever, onlyDrop: len(all) == 1 && all[0].name == "drop"}
	o.ofDisk = slices.ContainsFunc(all, func(f fault) bool { return f.name == "slow" || f.name == "full" })
	if len(all) == 1 && (all[0].kind == instant || all[0].kind == minority && w.nodes > 1) {
		o.to = o.from
	}
	w.locked(func() {
		if w.struck += struck; len(all) > 0 {
			w.outages = append(w.outages, o)
		}
	})
	return func() {
		over := w.now()
		if w.stateDir {
			over = max(over, w.at(w.leader().srv.PausedUntil()))
		}
		w.locked(func() { o.to, o.over = min(o.to, w.now()), over })
	}
}

// disturbed returns the outages that overlap a time, or were over less than margin before it.
func (w *world) disturbed(from, to history.Instant, margin time.Duration) (all []*outage) {
	for _, o := range w.outages {
		if o.from <= to && o.over >= from.Add(-margin) {
			all = append(all, o)
		}
	}
	return all
}

// longestOutage returns the length of the longest one in a time, as far as it had come by then; -1: there is none.
func (w *world) longestOutage(from, to history.Instant) time.Duration {
	longest, begun, ended := time.Duration(-1), history.Instant(0), history.Instant(-outageGap)
	for _, o := range w.outages {
		if o.from > to {
			break
		}
		if o.from >= ended.Add(outageGap) {
			begun = o.from
		}
		if ended = min(o.to, to); ended >= from {
			longest = max(longest, time.Duration(ended-begun))
		}
	}
	return longest
}

// later has a check run when all outages are known.
func (w *world) later(check func()) {
	w.locked(func() { w.finalChecks = append(w.finalChecks, check) })
}

// judgeLoss checks that a job has lost its lock only to a fault that is not mild for its lease.
func (w *world) judgeLoss(c *claim, why error) {
	lost, dropped := w.now(), w.mayHaveDropped(simnet.ClientTimeout)
	w.trace("%s loses %s: %v", c.who, c.Key, why)
	w.later(func() {
		outage := w.longestOutage(lost.Add(-c.lease-outageGap), lost)
		if dropped { // an idle connection that was dropped strikes when it is next used
			outage = max(outage, 0)
		}
		if !c.freed && (outage < 0 || outage <= c.lease*2/3-returnTime) {
			w.wrong("at %v, %s lost %s with a lease of %v to an outage of %v: %v", time.Duration(lost), c.who, c.Key, c.lease, outage, why)
		}
	})
}

// mayBeBusy reports whether a job can meet a full quota or a full queue.
func (w *world) mayBeBusy(j job) bool {
	if w.users && strings.HasPrefix(j.Key, "shared/") {
		return true
	}
	return !j.free && w.maxWaiters < 100
}

// judgeHTTPWait checks an HTTP acquire that has failed. Nothing repeats it, so any fault excuses that.
func (w *world) judgeHTTPWait(j job, asked history.Instant, code string, err error) {
	// A grant that is committed after the wait is released again (client rules §2.8). A missing reply shows later.
	const replyGrace = 250 * ms
	overdue := w.now().Sub(asked) - j.wait
	mayBeLateGrant := j.wait > 0 && 0 <= overdue && overdue < replyGrace
	switch {
	case code == "indeterminate" && !j.free && mayBeLateGrant:
	case code == "busy" && w.mayBeBusy(j):
	case code == "timeout" && !j.free && w.now() >= asked.Add(j.wait):
	default:
		w.judgeCalm(j.claim, asked, "the acquire of %s with a wait of %v has failed: %v", j.Key, j.wait, err)
	}
}

// judgeWait checks a wait that has failed.
func (w *world) judgeWait(j job, asked history.Instant, err error) {
	failed, deadline := w.now(), asked.Add(j.wait)
	w.later(func() {
		outages := w.disturbed(asked, failed, outageGap)
		limited := w.mayBeBusy(j)
		byDisk := w.stateDir && slices.ContainsFunc(w.disturbed(failed, failed, outageGap), func(o *outage) bool { return o.ofDisk })
		switch {
		case errors.Is(err, client.ErrBusy) && (limited || byDisk):
		case failed < deadline.Add(-sec):
			w.wrong("at %v, %s gave up on %s long before its wait of %v was over: %v", time.Duration(failed), j.who, j.Key, j.wait, err)
		case failed > max(deadline, asked.Add(5*sec)).Add(20*sec):
			w.wrong("at %v, %s was still waiting for %s, with a wait of %v: %v", time.Duration(failed), j.who, j.Key, j.wait, err)
		case !j.free || limited:
		case outages == nil, len(outages) == 1 && outages[0].onlyDrop && outages[0].from < asked, w.disturbed(deadline, failed, requeueTime) == nil:
			w.wrong("at %v, %s did not get the free key %s with a wait of %v: %v", time.Duration(failed), j.who, j.Key, j.wait, err)
		}
	})
}

// judgeCalm fails unless there has been a fault since a time.
func (w *world) judgeCalm(c *claim, since history.Instant, format string, args ...any) {
	now := w.now()
	w.later(func() {
		if !c.freed && w.disturbed(since, now, requeueTime) == nil {
			w.wrong("at %v, without a fault: %s: %s", time.Duration(now), c.who, fmt.Sprintf(format, args...))
		}
	})
}

// judge runs when everything has ended.
func (w *world) judge() {
	for _, check := range w.finalChecks {
		check()
	}
	var claims []*history.Claim
	for _, c := range w.claims {
		claims = append(claims, &c.Claim)
	}
	for _, v := range history.Claims(claims) {
		w.wrong("%s", v.What)
	}
	slices.SortStableFunc(claims, func(a, b *history.Claim) int { return cmp.Compare(a.From, b.From) })
	last := map[string]uint64{}
	for _, c := range claims {
		for key := range strings.FieldsSeq(c.Key) {
			if c.Limit == 1 && c.To > c.From && c.Token <= last[key] {
				w.wrong("token %d of %s is followed by %v", last[key], key, c)
			}
			last[key] = max(last[key], c.Token)
		}
	}
}
