package client

import "time"

// This file decides what happens to a request whose reply is overdue. The timer loop calls tick for each session
// (one connection). A call has two deadlines: at replyDeadline its reply is overdue, and at deadline the call itself
// times out. What follows depends on the request:
//
//   - An acquire must not be sent twice, because the copy could queue behind the first one's grant. So it is
//     abandoned: the call fails as indeterminate, and the session releases a grant that still arrives.
//   - Any other request is resendable. It returns to the client's queue, and the session is retired (it gets no new
//     calls), so that the copy uses another connection. At its deadline, the call fails as indeterminate.
//
// A resend does not help if the server is only slow. So the session first sends a ping, and a resendable
// request stays on its session while the pings are answered.
//
// Terms, with the files that explain them:
//
//   - A ping is a request that a live server answers at once (silence.go).
//   - A session is suspect once a ping has been unanswered for a second. Its server is hung after ten seconds of
//     silence, or once another node answers as the leader (silence.go).
//   - A probe is a no-op request whose reply shows that a waiting acquire has not been granted yet (probe.go).
//   - A tombstone takes the place of a resendable request that has left the session, and absorbs its late reply.
//   - A channel is a number that a session states when it connects. A new session takes over the channel by stating
//     the same number, which makes the server close the old connection (channels.go).
//   - A storm is the time after the loss of a server, in which all its clients reconnect at once (storm.go).
//
// The § numbers refer to docs/reference/client-rules.md.

// tickResult is what one tick decides under session.mu. applyTickResult carries it out after unlocking.
type tickResult struct {
	hung             bool // the server has failed, so all calls leave the session (§2.12)
	abandonMaybeLost bool // a ping is unanswered, so acquires that may never have arrived are abandoned (isMaybeLost)
	retire           bool // a reply is overdue, so the session is retired: it gets no more calls (§3.4)
	closeOtherIdle   bool // a NAT may have dropped this connection, and the client's idle ones too (§8.4)
	sendProbes       bool // probes are waiting to be sent

	next               instant // the earliest time at which a remaining call needs a tick
	completed, requeue []*call // calls that leave the session: to their callers, and to the queue
}

// tick handles the session's overdue calls and due probes, and returns when the next tick is due.
func (s *session) tick(now instant) instant {
	s.mu.Lock()
	result := s.checkSilence(now)
	if s.nextDue <= now || result.retire {
		s.tickAcquires(&result, now)
		s.tickResendable(&result, now)
		s.active -= len(result.completed) + len(result.requeue)
		s.load.Store(int32(s.active))
		s.nextDue, result.sendProbes = result.next, len(s.toProbe) > 0
	}
	next := min(s.nextDue, s.silence.checkAt)
	s.mu.Unlock()
	s.applyTickResult(&result)
	s.maybePollOthers()
	return next
}

// checkSilence runs the periodic silence check, and returns its decisions for the whole session. If a ping is
// unanswered, it counts the acquires that may never have reached the server, which tickAcquires then abandons.
func (s *session) checkSilence(now instant) tickResult {
	checksBefore := s.silence.silentChecks
	hung, maybeLost := s.checkHung(now), 0
	if s.silence.silentChecks > checksBefore && s.isSuspectLocked() {
		maybeLost = s.countMaybeLost()
		// If no other call would remain, s closes, so that the next session takes over its channel.
		hung = hung || maybeLost == s.active
	}
	return tickResult{
		hung:             hung,
		abandonMaybeLost: maybeLost > 0,
		retire:           hung || maybeLost > 0,
		closeOtherIdle:   maybeLost > 0,
		next:             never,
	}
}

// tickAcquires abandons the acquires that can expect no reply, and schedules the probes of the others.
func (s *session) tickAcquires(result *tickResult, now instant) {
	for _, k := range s.acquires {
		if k.state.Load() != callInFlight {
			continue
		}
		switch {
		case result.abandonMaybeLost && s.isMaybeLost(k):
			// k may never have arrived, so it is abandoned even if it is not overdue.
			s.abandonAcquire(result, k, errReplyTimeout)
		case result.hung:
			s.abandonAcquire(result, k, errHung)
		case k.replyDeadline > now || s.postponeAcquire(k, now):
			// k is not overdue, or has just been given more time.
			result.next = min(result.next, k.replyDeadline, s.maybeProbe(k, now))
		default:
			// k is overdue. The session stays in use: if its connection is dead, the cancel of k becomes overdue too.
			if s.isFailFastTryLock(k) && s.isPingUnanswered(k) {
				result.closeOtherIdle = true
			}
			s.abandonAcquire(result, k, errReplyTimeout)
		}
	}
}

// abandonAcquire fails k as indeterminate, and adds it to the calls that return to their callers.
func (s *session) abandonAcquire(result *tickResult, k *call, cause error) {
	s.failAndAbandon(k, cause)
	result.completed = append(result.completed, k)
}

// postponeAcquire gives an overdue acquire more time, and reports whether it did. A fail-fast try-lock gets more
// while the server answers pings. Any acquire gets more once, if this process has stalled.
func (s *session) postponeAcquire(k *call, now instant) bool {
	return s.isFailFastTryLock(k) && s.pingAndPostpone(k, now) || k.postponeAfterStall(now)
}

// postponeResendable is postponeAcquire for the other requests, which all get more time while pings are answered.
func (s *session) postponeResendable(k *call, now instant) bool {
	return s.pingAndPostpone(k, now) || k.postponeAfterStall(now)
}

// tickResendable resends the overdue requests other than acquires, and fails those whose deadline has passed.
func (s *session) tickResendable(result *tickResult, now instant) {
	resendAll := result.hung || s.shouldResendAll(now)
	for _, first := range s.resendable {
		for k := first; k != nil; {
			next := k.next
			switch {
			case k.state.Load() == callAbandoned:
				// k is a tombstone, so no caller waits for it.
			case !resendAll && (k.replyDeadline > now || s.postponeResendable(k, now)):
				// k is not overdue, or has just been given more time.
				result.next = min(result.next, k.replyDeadline)
			case k.deadline > now:
				// There is time to resend k on another connection.
				result.retire = true
				s.leaveTombstone(k)
				k.resent = true
				k.resends++
				s.markQueued(k)
				result.requeue = append(result.requeue, k)
			default:
				// k has timed out.
				s.leaveTombstone(k)
				k.complete(outcomeIndeterminate, errNoAnswer)
				result.completed = append(result.completed, k)
			}
			k = next
		}
	}
}

// applyTickResult carries out a tick's decisions. It retires sessions before it requeues calls, so that no call
// returns to one of them.
func (s *session) applyTickResult(result *tickResult) {
	if result.closeOtherIdle {
		s.c.closeOtherIdleSessions(s)
	}
	if result.retire {
		cause := retireSilent
		if result.hung {
			cause = retireHung
		}
		s.c.retire(s, cause)
		s.killIfIdle(cause.err())
	}
	if result.sendProbes {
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
	for _, k := range s.acquires {
		if k.state.Load() == callInFlight {
			return false
		}
	}
	for _, k := range s.resendable {
		for ; k != nil; k = k.next {
			resendDue := k.state.Load() != callAbandoned && k.replyDeadline <= now && now < k.deadline
			if resendDue && s.isPingUnanswered(k) && !k.needsStallGrace(now) {
				return true
			}
		}
	}
	return false
}

// isFailFastTryLock reports whether the acquire k is abandoned as soon as a ping is unanswered. That leaves time for
// another attempt if the connection was dropped silently (§8.4). It applies to the first attempt of a try-lock
// (wait 0) that retries. Supervised connections are exempt, because they close by themselves when their server is
// replaced. For acquires that wait, see isMaybeLost.
func (s *session) isFailFastTryLock(k *call) bool {
	firstAttempt := k.flags.retriesIndeterminate && !k.isRetry
	return k.immediate && firstAttempt && !s.c.cfg.Supervised
}

// failAndAbandon completes an in-flight acquire as indeterminate, and cancels it. An abandoned copy stays in
// session.acquires, so that a late grant is released.
func (s *session) failAndAbandon(k *call, cause error) {
	s.cancelLocked(k)
	abandoned := s.c.newCall(kindAcquire, k.id, k.key, k.deadline)
	abandoned.leaseSeconds = k.leaseSeconds
	abandoned.firstLease = k.firstLease
	abandoned.cancelled = true
	abandoned.state.Store(callAbandoned)
	s.acquires[k.id] = abandoned
	s.abandoned++
	k.complete(outcomeIndeterminate, cause)
}

// needsStallGrace reports whether the tick is so late for k that this process must have stalled: the reply may be
// unread in the socket. A call gets that grace period once, and an extension none that would reach its expiry (§3.6).
func (k *call) needsStallGrace(now instant) bool {
	if k.stallGraceUsed || now.sub(k.replyDeadline) < stallThreshold {
		return false
	}
	return k.extends == nil || now.add(replyGrace) < k.extends.expiry()
}

// postponeAfterStall gives an overdue call its grace period after a stall, and reports whether it did.
func (k *call) postponeAfterStall(now instant) bool {
	if !k.needsStallGrace(now) {
		return false
	}
	k.stallGraceUsed, k.replyDeadline = true, now.add(replyGrace)
	return true
}

// resendTimeout returns how long the server may be silent before k is resent. It doubles with each resend (§3.4).
func (s *session) resendTimeout(k *call) time.Duration {
	timeout := resendAfter
	if time.Duration(k.seconds)*time.Second >= stormMinLease && s.c.expectsDelay(s.addr) { // during a storm
		timeout = stormResendAfter
	}
	return timeout << k.resends
}

// firstReplyDeadline returns when a request that is sent now first becomes overdue.
func (s *session) firstReplyDeadline(k *call, now instant) instant {
	if s.c.cfg.Supervised {
		return k.deadline
	}
	return min(k.deadline, now.add(pingAfter))
}

// pingAndPostpone pings the server and postpones an overdue request, unless the previous ping is unanswered. It
// reports whether it did. If the server answers pings, the request is waiting for a disk or a quorum, and a
// resend would not help.
func (s *session) pingAndPostpone(k *call, now instant) bool {
	if k.deadline <= now || s.isPingUnanswered(k) {
		return false
	}
	s.ping(now)
	k.pingedAt, k.replyDeadline = now, min(k.deadline, now.add(s.resendTimeout(k)-pingAfter))
	k.stallGraceUsed = false // another stall may hide the reply to this ping
	return true
}

// isPingUnanswered reports whether the server was pinged for k, and has sent nothing since.
func (s *session) isPingUnanswered(k *call) bool {
	return s.silence.lastReadAt < k.pingedAt
}

// leaveTombstone replaces k in session.resendable with a tombstone: a record that absorbs the late reply to k, which
// would otherwise be matched to a later request for the same token.
func (s *session) leaveTombstone(k *call) {
	tombstone := s.c.newCall(k.kind, k.id, k.key, k.deadline)
	tombstone.state.Store(callAbandoned)
	// With these, the late reply to an extension still raises its ticket's expiry (matchResendable).
	tombstone.extends = k.extends
	tombstone.sentAt = k.sentAt
	tombstone.seconds = k.seconds
	if k.seq != nil {
		tombstone.seq = s.c.seqs.ref(k.seq)
	}
	// If k is a cancel, its copy on another connection could overtake the acquire. So that acquire no longer
	// counts as cancelled.
	if acquire := s.acquires[k.id]; acquire != nil && k.kind == kindCancel {
		acquire.cancelled = false
	}
	s.tombstones++
	tombstone.next, k.next = k.next, nil
	previous := s.resendable[k.id]
	if previous == k {
		s.resendable[k.id] = tombstone
		return
	}
	for previous.next != k {
		previous = previous.next
	}
	previous.next = tombstone
}

// freeTombstone returns a tombstone to the pool. It does not remove it from session.resendable.
func (s *session) freeTombstone(k *call) {
	s.tombstones--
	s.c.seqs.unref(k.seq)
	s.c.free(k)
}
