package client

import (
	"time"

	"ticketing.example/codec"
)

// sweep ends the calls that are overdue, has probes sent, and returns when to
// look again. A session that does not answer in time gets no more calls.
func (s *session) sweep(now instant) instant {
	s.mu.Lock()
	looks := s.silence.looks
	hangs, unreached := s.hangs(now), 0
	if s.silence.looks > looks && s.suspectLocked() {
		unreached = s.countUnreached()
		hangs = hangs || unreached == s.live // then its successor takes over the channel
	}
	defer s.maybeScout()
	defer s.submitCancels() // and pings
	if s.next > now && !hangs && unreached == 0 {
		next := min(s.next, s.silence.lookAt)
		s.mu.Unlock()
		return next
	}
	next := never
	var settled, requeue []*call
	silent := hangs || unreached > 0
	dropped := unreached > 0
	for _, k := range s.acquires {
		switch {
		case k.state.Load() != callFlying:
		case unreached > 0 && s.isUnreached(k):
			s.giveUp(k, errNoVerdict)
			settled = append(settled, k)
		case hangs:
			s.giveUp(k, errHangs)
			settled = append(settled, k)
		case k.overdue > now || s.checksByPing(k) && s.keepWaiting(k, now) || k.extend(now):
			next = min(next, k.overdue, s.maybeProbe(k, now))
		default:
			silent = silent || !s.pings() // else its cancel finds out
			dropped = dropped || s.checksByPing(k) && s.silence.heard < k.pinged
			s.giveUp(k, errNoVerdict)
			settled = append(settled, k)
		}
	}
	resendAll := hangs || s.isLost(now)
	for _, first := range s.releases {
		for k := first; k != nil; {
			after := k.next
			switch {
			case k.state.Load() == callAbandoned:
			case !resendAll && (k.overdue > now || s.keepWaiting(k, now)):
				next = min(next, k.overdue)
			case k.deadline > now:
				silent = true
				s.leaveStray(k)
				k.resent = true
				k.repeats++
				s.unfly(k)
				requeue = append(requeue, k)
			default:
				silent = silent || !s.pings() && now.sub(k.since) >= repeatAfter // it may have been sent at the last moment
				s.leaveStray(k)
				k.settle(verdictIndeterminate, errNoAnswer)
				settled = append(settled, k)
			}
			k = after
		}
	}
	s.live -= len(settled) + len(requeue)
	s.load.Store(int32(s.live))
	s.next = next
	next = min(next, s.silence.lookAt)
	probes := len(s.toProbe) > 0
	s.mu.Unlock()
	if dropped {
		s.c.closeIdleBeside(s)
	}
	if silent {
		reason := errSilent
		if hangs {
			reason = errHangs
		}
		s.c.withdraw(s, reason)
		s.killIfIdle(reason)
	}
	if probes {
		s.wakeWriter()
	}
	s.submitCancels()
	s.c.requeue(requeue)
	s.c.deliverAll(settled)
	return next
}

// isLost reports whether a request is to be resent for an unanswered ping, and no acquire is in flight. The other
// requests then go with it, so that the session ends and its successor takes over the channel (§7.7).
func (s *session) isLost(now instant) bool {
	if !s.pings() {
		return false
	}
	for _, k := range s.acquires {
		if k.state.Load() == callFlying {
			return false
		}
	}
	for _, k := range s.releases {
		for ; k != nil; k = k.next {
			if k.state.Load() != callAbandoned && k.overdue <= now && now < k.deadline && s.silence.heard < k.pinged {
				return true
			}
		}
	}
	return false
}

// checksByPing reports whether an acquire is given up as soon as a ping is unanswered, like a release. An
// attempt with wait 0 then has time for another one, if its idle connection was dropped silently (§8.4).
func (s *session) checksByPing(k *call) bool {
	return k.immediate && k.manner.survives && !k.returned && k.deadline <= k.since.add(immediateLimit) && s.pings() && !s.c.cfg.Supervised
}

// giveUp settles a flying acquire for its caller and keeps its owner as
// abandoned, so that a grant which still comes is released.
func (s *session) giveUp(k *call, cause error) {
	s.cancelLocked(k)
	left := s.c.newCall(kindAcquire, k.id, k.key, k.deadline)
	left.overdue, left.lease, left.firstLease, left.cancelled = k.overdue, k.lease, k.firstLease, true
	left.state.Store(callAbandoned)
	s.acquires[k.id] = left
	s.abandoned++
	k.settle(verdictIndeterminate, cause)
}

// extend puts an overdue acquire off, once, when the keeper is so late that the
// process must have stood still. It reports whether it did.
func (k *call) extend(now instant) bool {
	if k.extended || now.sub(k.overdue) < stallLimit {
		return false
	}
	k.extended, k.overdue = true, now.add(settleGrace)
	return true
}

// patience is how long the server may be silent before k is sent again (§3.4).
func (s *session) patience(k *call) time.Duration {
	patience := repeatAfter
	if k.seconds > codec.MaxLease && !s.pings() {
		patience = storeLimit
	} else if time.Duration(k.seconds)*time.Second >= crowdLease && s.c.expectsDelay(s.addr) {
		patience = crowdRepeat
	}
	return patience << k.repeats
}

// firstOverdue returns when sweep looks at a request that is sent now.
func (s *session) firstOverdue(k *call, now instant) instant {
	switch {
	case s.c.cfg.Supervised:
		return k.deadline
	case s.pings():
		return min(k.deadline, now.add(pingAfter))
	}
	return min(k.deadline, now.add(s.patience(k)))
}

// keepWaiting puts an overdue request off for as long as the server answers pings. The request
// waits for a disk then, and a copy on another connection would only wait anew.
func (s *session) keepWaiting(k *call, now instant) bool {
	if !s.pings() || k.deadline <= now || s.silence.heard < k.pinged {
		return false
	}
	s.ping(now)
	k.pinged, k.overdue = now, min(k.deadline, now.add(s.patience(k)-pingAfter))
	return true
}

// leaveStray takes k out of the table and leaves a stray in its place. That one takes the answer
// if it still comes, so that no later request about the token gets it.
func (s *session) leaveStray(k *call) {
	stray := s.c.newCall(k.kind, k.id, k.key, k.deadline)
	stray.state.Store(callAbandoned)
	stray.extends, stray.since, stray.seconds = k.extends, k.since, k.seconds
	if k.turn != nil {
		stray.turn = s.c.turns.ref(k.turn)
	}
	if acquire := s.acquires[k.id]; acquire != nil && k.kind == kindCancel {
		acquire.cancelled = false
	}
	s.strays++
	stray.next, k.next = k.next, nil
	before := s.releases[k.id]
	if before == k {
		s.releases[k.id] = stray
		return
	}
	for before.next != k {
		before = before.next
	}
	before.next = stray
}

func (s *session) forgetStray(k *call) {
	s.strays--
	s.c.turns.unref(k.turn)
	s.c.free(k)
}

// mayShorten reports whether an unanswered request could shorten a lease.
func (s *session) mayShorten() bool {
	for _, k := range s.releases {
		for ; k != nil; k = k.next {
			if k.turn != nil {
				return true
			}
		}
	}
	return false
}
