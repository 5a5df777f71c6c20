package client

import (
	"time"

	"ticketing.example/codec"
)

// findings is what one sweep has found under the session's lock, and acts on afterwards.
type findings struct {
	hangs     bool // the server has failed: every call leaves the session (§2.12)
	unreached bool // first attempts are given up for an unanswered ping (§8.4)
	silent    bool // an answer is overdue: the session gets no more calls (§3.4)
	dropped   bool // a NAT may have dropped this connection, and the idle ones beside it (§8.4)
	probes    bool // some are to be sent (§2.11)

	next             instant // no call that stays is overdue before it
	settled, requeue []*call
}

// sweep ends the calls that are overdue, has probes sent, and returns when to
// look again. A session that does not answer in time gets no more calls.
func (s *session) sweep(now instant) instant {
	s.mu.Lock()
	f := s.checkSilence(now)
	if s.next <= now || f.silent {
		s.sweepAcquires(&f, now)
		s.sweepReleases(&f, now)
		s.live -= len(f.settled) + len(f.requeue)
		s.load.Store(int32(s.live))
		s.next, f.probes = f.next, len(s.toProbe) > 0
	}
	next := min(s.next, s.silence.lookAt)
	s.mu.Unlock()
	s.actOn(&f)
	s.maybePollOthers()
	return next
}

// checkSilence finds out whether the server hangs, or first attempts have not reached it.
func (s *session) checkSilence(now instant) findings {
	looks := s.silence.looks
	hangs, unreached := s.hangs(now), 0
	if s.silence.looks > looks && s.suspectLocked() {
		unreached = s.countUnreached()
		hangs = hangs || unreached == s.live // then its successor takes over the channel
	}
	return findings{hangs: hangs, unreached: unreached > 0, silent: hangs || unreached > 0, dropped: unreached > 0, next: never}
}

// sweepAcquires gives up the attempts that can expect no answer, and plans the probes of the others.
func (s *session) sweepAcquires(f *findings, now instant) {
	for _, k := range s.acquires {
		if k.state.Load() != callFlying {
			continue
		}
		cause := errNoVerdict
		switch {
		case f.unreached && s.isUnreached(k):
		case f.hangs:
			cause = errHangs
		case k.overdue > now || s.postponeAcquire(k, now):
			f.next = min(f.next, k.overdue, s.maybeProbe(k, now))
			continue
		case !s.pings():
			f.silent = true // with pings, its cancel finds out
		case s.checksByPing(k) && s.silence.heard < k.pinged:
			f.dropped = true
		}
		s.giveUp(k, cause)
		f.settled = append(f.settled, k)
	}
}

// postponeAcquire gives an overdue attempt more time, if the server answers pings or this process has stalled.
func (s *session) postponeAcquire(k *call, now instant) bool {
	return s.checksByPing(k) && s.keepWaiting(k, now) || k.extend(now)
}

// sweepReleases resends the overdue requests that may be repeated, and fails those whose time is up.
func (s *session) sweepReleases(f *findings, now instant) {
	resendAll := f.hangs || s.isLost(now)
	for _, first := range s.releases {
		for k := first; k != nil; {
			after := k.next
			switch {
			case k.state.Load() == callAbandoned:
			case !resendAll && (k.overdue > now || s.keepWaiting(k, now)):
				f.next = min(f.next, k.overdue)
			case k.deadline > now:
				f.silent = true
				s.leaveStray(k)
				k.resent = true
				k.repeats++
				s.unfly(k)
				f.requeue = append(f.requeue, k)
			default:
				f.silent = f.silent || !s.pings() && now.sub(k.since) >= repeatAfter // it may have been sent at the last moment
				s.leaveStray(k)
				k.settle(verdictIndeterminate, errNoAnswer)
				f.settled = append(f.settled, k)
			}
			k = after
		}
	}
}

// actOn runs without the session's lock. It withdraws sessions first, so that no call returns to one of them.
func (s *session) actOn(f *findings) {
	if f.dropped {
		s.c.closeIdleBeside(s)
	}
	if f.silent {
		reason := errSilent
		if f.hangs {
			reason = errHangs
		}
		s.c.withdraw(s, reason)
		s.killIfIdle(reason)
	}
	if f.probes {
		s.wakeWriter()
	}
	s.submitCancels() // and pings
	s.c.requeue(f.requeue)
	s.c.deliverAll(f.settled)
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
