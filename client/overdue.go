package client

import (
	"time"

	"ticketing.example/codec"
)

// sweepResult is what one sweep of a session decides under session.mu; actOn carries it out after unlocking.
//
// The timer loop sweeps a session to find requests whose reply is overdue. An overdue acquire is given up as
// indeterminate, because it must not be sent twice. Other requests are resent on another connection. A ping
// is a request that a live server answers at once; silence.go explains pings, and when a server counts as hung.
type sweepResult struct {
	hung        bool // the server has failed, so all calls leave the session (§2.12)
	unconfirmed bool // attempts that may never have arrived are given up (isUnconfirmed)
	silent      bool // a reply is overdue, so the session gets no more calls (§3.4)
	dropped     bool // a NAT may have dropped this connection, and the client's idle ones too (§8.4)
	probes      bool // probes are waiting to be sent (probe.go)

	next               instant // no remaining call is due earlier
	completed, requeue []*call
}

// sweep handles the session's overdue calls and due probes, and returns when to sweep again.
func (s *session) sweep(now instant) instant {
	s.mu.Lock()
	result := s.checkSilence(now)
	if s.nextDue <= now || result.silent {
		s.sweepAcquires(&result, now)
		s.sweepResendable(&result, now)
		s.active -= len(result.completed) + len(result.requeue)
		s.load.Store(int32(s.active))
		s.nextDue, result.probes = result.next, len(s.toProbe) > 0
	}
	next := min(s.nextDue, s.silence.checkAt)
	s.mu.Unlock()
	s.actOn(&result)
	s.maybePollOthers()
	return next
}

// checkSilence starts a sweepResult with what follows from the server's silence.
func (s *session) checkSilence(now instant) sweepResult {
	checks := s.silence.silentChecks
	hung, unconfirmed := s.checkHung(now), 0
	if s.silence.silentChecks > checks && s.isSuspectLocked() {
		unconfirmed = s.countUnconfirmed()
		hung = hung || unconfirmed == s.active // no call would remain, so close s and let the next session take over its channel
	}
	return sweepResult{hung: hung, unconfirmed: unconfirmed > 0, silent: hung || unconfirmed > 0, dropped: unconfirmed > 0, next: never}
}

// sweepAcquires gives up the acquires that can expect no reply, and schedules the probes of the others.
func (s *session) sweepAcquires(result *sweepResult, now instant) {
	for _, k := range s.acquires {
		if k.state.Load() != callInFlight {
			continue
		}
		cause := errReplyTimeout
		switch {
		case result.unconfirmed && s.isUnconfirmed(k):
		case result.hung:
			cause = errHung
		case k.overdueAt > now || s.postponeAcquire(k, now):
			result.next = min(result.next, k.overdueAt, s.maybeProbe(k, now))
			continue
		case !s.usesPings():
			result.silent = true // a session with pings lets the cancel of k test the connection instead
		case s.checksByPing(k) && s.silence.lastReadAt < k.pingedAt:
			result.dropped = true
		}
		s.giveUp(k, cause)
		result.completed = append(result.completed, k)
	}
}

// postponeAcquire gives an overdue attempt more time, if the server answers pings or this process has stalled.
func (s *session) postponeAcquire(k *call, now instant) bool {
	return s.checksByPing(k) && s.keepWaiting(k, now) || k.postponeAfterStall(now)
}

// sweepResendable resends the overdue requests other than acquires, and fails those whose deadline has passed.
func (s *session) sweepResendable(result *sweepResult, now instant) {
	resendAll := result.hung || s.shouldResendAll(now)
	for _, first := range s.resendable {
		for k := first; k != nil; {
			after := k.next
			switch {
			case k.state.Load() == callAbandoned:
			case !resendAll && (k.overdueAt > now || s.keepWaiting(k, now)):
				result.next = min(result.next, k.overdueAt)
			case k.deadline > now:
				result.silent = true
				s.leaveTombstone(k)
				k.resent = true
				k.resends++
				s.markQueued(k)
				result.requeue = append(result.requeue, k)
			default:
				// A request that was sent just before its deadline proves no silence.
				result.silent = result.silent || !s.usesPings() && now.sub(k.since) >= resendAfter
				s.leaveTombstone(k)
				k.complete(outcomeIndeterminate, errNoAnswer)
				result.completed = append(result.completed, k)
			}
			k = after
		}
	}
}

// actOn deactivates sessions before it requeues calls, so that no call returns to one of them.
func (s *session) actOn(result *sweepResult) {
	if result.dropped {
		s.c.closeOtherIdleSessions(s)
	}
	if result.silent {
		reason := errSilent
		if result.hung {
			reason = errHung
		}
		s.c.deactivate(s, reason)
		s.killIfIdle(reason)
	}
	if result.probes {
		s.wakeWriter()
	}
	s.submitCancels() // also wakes the writer for pings
	s.c.requeue(result.requeue)
	s.c.deliverAll(result.completed)
}

// shouldResendAll reports whether a request is about to be resent after an unanswered ping, and no acquire is
// in flight. All other requests are then resent too, so that s closes and the next session takes over its
// channel (§7.7).
func (s *session) shouldResendAll(now instant) bool {
	if !s.usesPings() {
		return false
	}
	for _, k := range s.acquires {
		if k.state.Load() == callInFlight {
			return false
		}
	}
	for _, k := range s.resendable {
		for ; k != nil; k = k.next {
			if k.state.Load() != callAbandoned && k.overdueAt <= now && now < k.deadline && s.silence.lastReadAt < k.pingedAt {
				return true
			}
		}
	}
	return false
}

// checksByPing reports whether the acquire k is given up as soon as a ping is unanswered. That applies to the
// first attempt of a try-lock (wait 0) that may be repeated, so that time remains for another attempt if the
// connection was dropped silently (§8.4).
func (s *session) checksByPing(k *call) bool {
	return k.immediate && k.flags.survives && !k.isRetry && k.deadline <= k.since.add(immediateTimeout) && s.usesPings() && !s.c.cfg.Supervised
}

// giveUp completes an in-flight acquire as indeterminate, and cancels it. An abandoned copy stays in the table,
// so that a late grant is released.
func (s *session) giveUp(k *call, cause error) {
	s.cancelLocked(k)
	abandoned := s.c.newCall(kindAcquire, k.id, k.key, k.deadline)
	abandoned.overdueAt, abandoned.leaseSeconds, abandoned.firstLease, abandoned.cancelled = k.overdueAt, k.leaseSeconds, k.firstLease, true
	abandoned.state.Store(callAbandoned)
	s.acquires[k.id] = abandoned
	s.abandoned++
	k.complete(outcomeIndeterminate, cause)
}

// postponeAfterStall gives an overdue acquire more time, once, if the sweep is so late that this process must
// have stalled: the reply may be unread in the socket. It reports whether it did.
func (k *call) postponeAfterStall(now instant) bool {
	if k.postponed || now.sub(k.overdueAt) < stallThreshold {
		return false
	}
	k.postponed, k.overdueAt = true, now.add(replyGrace)
	return true
}

// resendTimeout returns how long the server may be silent before k is resent (§3.4).
func (s *session) resendTimeout(k *call) time.Duration {
	timeout := resendAfter
	if k.seconds > codec.MaxLease && !s.usesPings() {
		timeout = storeTimeout
	} else if time.Duration(k.seconds)*time.Second >= stormMinLease && s.c.expectsDelay(s.addr) {
		timeout = stormResendAfter
	}
	return timeout << k.resends
}

// firstOverdue returns when a request that is sent now first becomes overdue.
func (s *session) firstOverdue(k *call, now instant) instant {
	switch {
	case s.c.cfg.Supervised:
		return k.deadline
	case s.usesPings():
		return min(k.deadline, now.add(pingAfter))
	}
	return min(k.deadline, now.add(s.resendTimeout(k)))
}

// keepWaiting pings the server and postpones an overdue request, unless the previous ping is unanswered. It
// reports whether it did. If the server answers pings, the request is waiting for a disk or a quorum, and a
// resend would not help.
func (s *session) keepWaiting(k *call, now instant) bool {
	if !s.usesPings() || k.deadline <= now || s.silence.lastReadAt < k.pingedAt {
		return false
	}
	s.ping(now)
	k.pingedAt, k.overdueAt = now, min(k.deadline, now.add(s.resendTimeout(k)-pingAfter))
	return true
}

// leaveTombstone replaces k in the table with a tombstone: a record that absorbs the late reply to k, which
// would otherwise be matched to a later request for the same token.
func (s *session) leaveTombstone(k *call) {
	tombstone := s.c.newCall(k.kind, k.id, k.key, k.deadline)
	tombstone.state.Store(callAbandoned)
	tombstone.extends, tombstone.since, tombstone.seconds = k.extends, k.since, k.seconds
	if k.seq != nil {
		tombstone.seq = s.c.seqs.ref(k.seq)
	}
	if acquire := s.acquires[k.id]; acquire != nil && k.kind == kindCancel {
		acquire.cancelled = false
	}
	s.tombstones++
	tombstone.next, k.next = k.next, nil
	before := s.resendable[k.id]
	if before == k {
		s.resendable[k.id] = tombstone
		return
	}
	for before.next != k {
		before = before.next
	}
	before.next = tombstone
}

func (s *session) freeTombstone(k *call) {
	s.tombstones--
	s.c.seqs.unref(k.seq)
	s.c.free(k)
}

// mayShorten reports whether an unanswered request could shorten a lease.
func (s *session) mayShorten() bool {
	for _, k := range s.resendable {
		for ; k != nil; k = k.next {
			if k.seq != nil {
				return true
			}
		}
	}
	return false
}
