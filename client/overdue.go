package client

import (
	"time"

	"ticketing.example/codec"
)

// sweepResult is what one sweep has found under the session's lock, and acts on afterwards.
type sweepResult struct {
	hung        bool // the server has failed: every call leaves the session (§2.12)
	unconfirmed bool // first attempts are given up for an unanswered ping (§8.4)
	silent      bool // an answer is overdue: the session gets no more calls (§3.4)
	dropped     bool // a NAT may have dropped this connection, and the idle ones beside it (§8.4)
	probes      bool // some are to be sent (§2.11)

	next               instant // no call that stays is overdue before it
	completed, requeue []*call
}

// sweep ends the calls that are overdue, has probes sent, and returns when to
// look again. A session that does not answer in time gets no more calls.
func (s *session) sweep(now instant) instant {
	s.mu.Lock()
	f := s.checkSilence(now)
	if s.nextDue <= now || f.silent {
		s.sweepAcquires(&f, now)
		s.sweepReleases(&f, now)
		s.active -= len(f.completed) + len(f.requeue)
		s.load.Store(int32(s.active))
		s.nextDue, f.probes = f.next, len(s.toProbe) > 0
	}
	next := min(s.nextDue, s.silence.checkAt)
	s.mu.Unlock()
	s.actOn(&f)
	s.maybePollOthers()
	return next
}

// checkSilence finds out whether the server hangs, or first attempts have not reached it.
func (s *session) checkSilence(now instant) sweepResult {
	checks := s.silence.silentChecks
	hung, unconfirmed := s.checkHung(now), 0
	if s.silence.silentChecks > checks && s.isSuspectLocked() {
		unconfirmed = s.countUnconfirmed()
		hung = hung || unconfirmed == s.active // then its successor takes over the channel
	}
	return sweepResult{hung: hung, unconfirmed: unconfirmed > 0, silent: hung || unconfirmed > 0, dropped: unconfirmed > 0, next: never}
}

// sweepAcquires gives up the attempts that can expect no answer, and plans the probes of the others.
func (s *session) sweepAcquires(f *sweepResult, now instant) {
	for _, k := range s.acquires {
		if k.state.Load() != callInFlight {
			continue
		}
		cause := errReplyTimeout
		switch {
		case f.unconfirmed && s.isUnconfirmed(k):
		case f.hung:
			cause = errHung
		case k.overdueAt > now || s.postponeAcquire(k, now):
			f.next = min(f.next, k.overdueAt, s.maybeProbe(k, now))
			continue
		case !s.usesPings():
			f.silent = true // with pings, its cancel finds out
		case s.checksByPing(k) && s.silence.lastReadAt < k.pingedAt:
			f.dropped = true
		}
		s.giveUp(k, cause)
		f.completed = append(f.completed, k)
	}
}

// postponeAcquire gives an overdue attempt more time, if the server answers pings or this process has stalled.
func (s *session) postponeAcquire(k *call, now instant) bool {
	return s.checksByPing(k) && s.keepWaiting(k, now) || k.postponeAfterStall(now)
}

// sweepReleases resends the overdue requests that may be repeated, and fails those whose time is up.
func (s *session) sweepReleases(f *sweepResult, now instant) {
	resendAll := f.hung || s.shouldResendAll(now)
	for _, first := range s.releases {
		for k := first; k != nil; {
			after := k.next
			switch {
			case k.state.Load() == callAbandoned:
			case !resendAll && (k.overdueAt > now || s.keepWaiting(k, now)):
				f.next = min(f.next, k.overdueAt)
			case k.deadline > now:
				f.silent = true
				s.leaveTombstone(k)
				k.resent = true
				k.resends++
				s.markQueued(k)
				f.requeue = append(f.requeue, k)
			default:
				f.silent = f.silent || !s.usesPings() && now.sub(k.since) >= resendAfter // it may have been sent at the last moment
				s.leaveTombstone(k)
				k.complete(outcomeIndeterminate, errNoAnswer)
				f.completed = append(f.completed, k)
			}
			k = after
		}
	}
}

// actOn runs without the session's lock. It withdraws sessions first, so that no call returns to one of them.
func (s *session) actOn(f *sweepResult) {
	if f.dropped {
		s.c.closeOtherIdleSessions(s)
	}
	if f.silent {
		reason := errSilent
		if f.hung {
			reason = errHung
		}
		s.c.deactivate(s, reason)
		s.killIfIdle(reason)
	}
	if f.probes {
		s.wakeWriter()
	}
	s.submitCancels() // and pings
	s.c.requeue(f.requeue)
	s.c.deliverAll(f.completed)
}

// shouldResendAll reports whether a request is to be resent for an unanswered ping, and no acquire is in flight. The other
// requests then go with it, so that the session ends and its successor takes over the channel (§7.7).
func (s *session) shouldResendAll(now instant) bool {
	if !s.usesPings() {
		return false
	}
	for _, k := range s.acquires {
		if k.state.Load() == callInFlight {
			return false
		}
	}
	for _, k := range s.releases {
		for ; k != nil; k = k.next {
			if k.state.Load() != callAbandoned && k.overdueAt <= now && now < k.deadline && s.silence.lastReadAt < k.pingedAt {
				return true
			}
		}
	}
	return false
}

// checksByPing reports whether an acquire is given up as soon as a ping is unanswered, like a release. An
// attempt with wait 0 then has time for another one, if its idle connection was dropped silently (§8.4).
func (s *session) checksByPing(k *call) bool {
	return k.immediate && k.flags.survives && !k.isRetry && k.deadline <= k.since.add(immediateTimeout) && s.usesPings() && !s.c.cfg.Supervised
}

// giveUp settles a flying acquire for its caller and keeps its owner as
// abandoned, so that a grant which still comes is released.
func (s *session) giveUp(k *call, cause error) {
	s.cancelLocked(k)
	left := s.c.newCall(kindAcquire, k.id, k.key, k.deadline)
	left.overdueAt, left.leaseSeconds, left.firstLease, left.cancelled = k.overdueAt, k.leaseSeconds, k.firstLease, true
	left.state.Store(callAbandoned)
	s.acquires[k.id] = left
	s.abandoned++
	k.complete(outcomeIndeterminate, cause)
}

// postponeAfterStall puts an overdue acquire off, once, when the keeper is so late that the
// process must have stood still. It reports whether it did.
func (k *call) postponeAfterStall(now instant) bool {
	if k.postponed || now.sub(k.overdueAt) < stallThreshold {
		return false
	}
	k.postponed, k.overdueAt = true, now.add(replyGrace)
	return true
}

// resendTimeout is how long the server may be silent before k is sent again (§3.4).
func (s *session) resendTimeout(k *call) time.Duration {
	timeout := resendAfter
	if k.seconds > codec.MaxLease && !s.usesPings() {
		timeout = storeTimeout
	} else if time.Duration(k.seconds)*time.Second >= stormMinLease && s.c.expectsDelay(s.addr) {
		timeout = stormResendAfter
	}
	return timeout << k.resends
}

// firstOverdue returns when sweep looks at a request that is sent now.
func (s *session) firstOverdue(k *call, now instant) instant {
	switch {
	case s.c.cfg.Supervised:
		return k.deadline
	case s.usesPings():
		return min(k.deadline, now.add(pingAfter))
	}
	return min(k.deadline, now.add(s.resendTimeout(k)))
}

// keepWaiting puts an overdue request off for as long as the server answers pings. The request
// waits for a disk then, and a copy on another connection would only wait anew.
func (s *session) keepWaiting(k *call, now instant) bool {
	if !s.usesPings() || k.deadline <= now || s.silence.lastReadAt < k.pingedAt {
		return false
	}
	s.ping(now)
	k.pingedAt, k.overdueAt = now, min(k.deadline, now.add(s.resendTimeout(k)-pingAfter))
	return true
}

// leaveTombstone takes k out of the table and leaves a stray in its place. That one takes the answer
// if it still comes, so that no later request about the token gets it.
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
	before := s.releases[k.id]
	if before == k {
		s.releases[k.id] = tombstone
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
	for _, k := range s.releases {
		for ; k != nil; k = k.next {
			if k.seq != nil {
				return true
			}
		}
	}
	return false
}
