package shard

import (
	"math"
	"slices"
	"time"

	"ticketing.example/internal/replica"
	"ticketing.example/lease"
)

// model is the specification of exclusive locks on one shard (protocol.md §3, §4, §7), in plain maps and slices.
//
// It judges the shard instead of predicting it, because more than one behavior is right: a timer may fire up to a
// tick late, and leases that expire together may be noticed in any order. So after each command, the runner
// (runner_test.go) calls the model's method of the same name with the shard's answer and effects. The method fails
// the test if the specification forbids them, and otherwise updates the model.
//
// Messages print keys with %.4s, because test keys are up to 128 bytes long.
type model struct {
	failer
	limits  limits
	maxHold time.Duration
	journal bool // the shard is in a cluster, so a lease starts when its grant is confirmed

	keys        map[string]*modelKey
	lastToken   uint64
	pausedUntil lease.Instant
	unconfirmed []uint64 // the tokens of grants whose leases have not started, in order

	activeKeys                    int // Shard.Keys after the last command; includes expiries that it has not noticed
	keyAdmission, waiterAdmission modelAdmission

	// What the shard must have counted.
	attempts  uint64
	counters  Counters // without Expiries and the histograms
	waitNanos uint64   // the sum of the waits that led to a grant
	holdNanos uint64   // the sum of the holds that were released, or whose expiry was noticed
}

// modelKey is the latest hold of a key, and its queue. From expires on the key is free, even if it is still in
// model.keys.
type modelKey struct {
	token   uint64
	expires lease.Instant // Never while the grant is unconfirmed
	lease   time.Duration // from the grant to the expiry; 0 if the hold was released, or its holder is unknown
	queue   []modelWaiter
}

// granted returns when the lease began.
func (k *modelKey) granted() lease.Instant { return k.expires.Add(-k.lease) }

type modelWaiter struct {
	owner        uint64
	session      Session
	since        lease.Instant
	deadline     lease.Instant
	leaseSeconds uint8
}

// effects are what a command did besides answering.
type effects struct {
	events     []keyedEvent
	activeKeys int // Shard.Keys after the command
}

type keyedEvent struct {
	Event
	key string
}

// noKey stands for the key of a command that has none.
const noKey = ""

func (m *model) isHeld(now lease.Instant, key string) bool {
	k := m.keys[key]
	return k != nil && now < k.expires
}

// queueOf returns the queue of a key, which is empty if the key is free.
func (m *model) queueOf(key string) []modelWaiter {
	if k := m.keys[key]; k != nil {
		return k.queue
	}
	return nil
}

func (m *model) waiters() (n int) {
	for _, k := range m.keys {
		n += len(k.queue)
	}
	return n
}

func (m *model) admitsKey(now lease.Instant) bool {
	return m.keyAdmission.admits(now, m.activeKeys, m.limits.keys)
}

func (m *model) admitsWaiter(now lease.Instant) bool {
	return m.waiterAdmission.admits(now, m.waiters(), m.limits.waiters)
}

// outcomeOf returns the outcome that an attempt must get. The order of the cases decides between refusals.
func (m *model) outcomeOf(now lease.Instant, a *Attempt) Outcome {
	key := string(a.Key)
	switch {
	case m.isHeld(now, key):
		switch {
		case a.Wait == 0:
			return TimedOut
		case len(m.queueOf(key)) >= m.limits.queue:
			return BusyQueue
		case !m.admitsWaiter(now):
			return BusyWaiters
		}
		return Parked
	case now < m.pausedUntil: // the key may have an unknown holder
		switch {
		case a.Wait == 0:
			return TimedOut
		case !m.admitsWaiter(now):
			return BusyWaiters
		case !m.admitsKey(now):
			return BusyKeys
		}
		return Parked
	case !m.admitsKey(now):
		return BusyKeys
	case m.lastToken >= maxToken:
		return BusyTokens
	}
	return Granted
}

func (m *model) acquire(now lease.Instant, a *Attempt, got Outcome, token uint64, fx effects) {
	m.Helper()
	key := string(a.Key)
	m.judgeEvents(now, fx.events, key)
	held := m.isHeld(now, key)

	// Expiries that the shard noticed before it handled the attempt may have opened the admission of keys.
	keysBeforeAttempt := fx.activeKeys
	if got == Granted || got == Parked && !held {
		keysBeforeAttempt--
	}
	m.shrinkKeysTo(keysBeforeAttempt)

	if want := m.outcomeOf(now, a); got != want {
		m.Fatalf("acquire of %.4s is %v, want %v", key, got, want)
	}
	m.checkToken(got, token)

	m.attempts++
	switch got {
	case Granted:
		m.forget(key)
		m.grant(now, key, token, a.LeaseSeconds, nil)
		m.takeKeyPermit(now)
	case Parked:
		if !held {
			m.holdUnknown(now, key)
		}
		m.park(now, a)
	case TimedOut:
		m.counters.TimedOut++
	case BusyQueue:
		m.counters.BusyQueue++
	case BusyWaiters:
		m.counters.BusyWaiters++
	case BusyKeys:
		m.counters.BusyKeys++
	case BusyTokens:
		m.counters.BusyTokens++
		m.takeKeyPermit(now) // the shard takes a permit before it finds that no token is left
		m.shrinkKeysTo(m.activeKeys - 1)
	}
}

func (m *model) park(now lease.Instant, a *Attempt) {
	m.counters.Parked++
	k := m.keys[string(a.Key)]
	k.queue = append(k.queue, modelWaiter{
		owner: a.Owner, session: a.Session, since: now, deadline: now.Add(a.Wait), leaseSeconds: a.LeaseSeconds,
	})
	m.waiterAdmission.taken(now, m.waiters(), m.limits.waiters)
}

// holdUnknown makes an unknown client the holder of a key until the pause is over.
func (m *model) holdUnknown(now lease.Instant, key string) {
	m.forget(key)
	m.counters.Loaded++
	m.takeKeyPermit(now)
	m.keys[key] = &modelKey{token: math.MaxInt64, expires: m.pausedUntil}
}

func (m *model) release(now lease.Instant, key string, token uint64, got bool, fx effects) {
	m.Helper()
	k := m.keys[key]
	want := m.isHeld(now, key) && k.token == token
	if got != want {
		m.Fatalf("release of %.4s with token %d returned %v, want %v", key, token, got, want)
	}
	switch {
	case want:
		m.counters.Released++
		if k.expires != lease.Never { // else its lease has not started
			m.holdNanos += uint64(now.Sub(k.granted()))
		}
		k.expires, k.lease = now, 0
	case token != 0: // token 0 is a client's probe, not a failure
		m.counters.NotHeld++
	}
	m.finishCommandOn(now, key, fx)
}

func (m *model) extend(now lease.Instant, key string, token uint64, seconds uint32, got bool, fx effects) {
	m.Helper()
	k := m.keys[key]
	expires := now.Add(lease.Seconds(seconds))
	holdsConfirmedGrant := m.isHeld(now, key) && k.token == token && k.expires != lease.Never
	want := holdsConfirmedGrant && expires.Sub(k.granted()) <= m.maxHold
	if got != want {
		m.Fatalf("extension of %.4s with token %d returned %v, want %v", key, token, got, want)
	}
	if want {
		m.counters.Extended++
		k.lease = expires.Sub(k.granted())
		k.expires = expires
	} else {
		m.counters.NotExtended++
	}
	m.finishCommandOn(now, key, fx)
}

// finishCommandOn judges the effects of a release or an extension, either of which notices that its key is free.
func (m *model) finishCommandOn(now lease.Instant, key string, fx effects) {
	m.Helper()
	m.judgeEvents(now, fx.events, key)
	if !m.isHeld(now, key) {
		m.forget(key)
	}
	m.shrinkKeysTo(fx.activeKeys)
}

func (m *model) removeWaiters(now lease.Instant, closed Session, fx effects) {
	m.Helper()
	m.judgeEvents(now, fx.events, noKey)
	for _, k := range m.keys {
		before := len(k.queue)
		k.queue = slices.DeleteFunc(k.queue, func(w modelWaiter) bool { return w.session == closed })
		m.counters.Left += uint64(before - len(k.queue))
	}
	m.returnWaiterPermits()
	m.shrinkKeysTo(fx.activeKeys)
}

func (m *model) advance(now lease.Instant, fx effects) {
	m.Helper()
	m.judgeEvents(now, fx.events, noKey)
	m.shrinkKeysTo(fx.activeKeys)
}

// resume ends the pause, and with it the holds of unknown clients.
func (m *model) resume(now lease.Instant, fx effects) {
	m.Helper()
	m.pausedUntil = now
	for _, k := range m.keys {
		if k.lease == 0 {
			k.expires = min(k.expires, now)
		}
	}
	m.advance(now, fx)
}

// confirm starts the leases of the n oldest unconfirmed grants.
func (m *model) confirm(now lease.Instant, n int, fx effects) {
	m.Helper()
	m.judgeEvents(now, fx.events, noKey)
	for _, token := range m.unconfirmed[:n] {
		for _, k := range m.keys {
			if k.token == token && k.expires == lease.Never {
				k.expires = now.Add(k.lease)
			}
		}
	}
	m.unconfirmed = m.unconfirmed[n:]
	m.shrinkKeysTo(fx.activeKeys)
}

// abandon drops all keys and waiters. unfinished has the holds whose release or expiry the shard has not recorded.
func (m *model) abandon(unfinished map[string]replica.Held) {
	m.Helper()
	m.counters.Left += uint64(m.waiters())
	for key, k := range m.keys {
		if unfinished[key].Token != k.token {
			m.holdNanos += uint64(k.lease)
		}
	}
	m.counters.Abandoned += uint64(m.activeKeys)
	m.keys, m.unconfirmed = map[string]*modelKey{}, nil
	m.returnWaiterPermits()
	m.shrinkKeysTo(0)
}

// load restores a hold, even while the admission of keys is closed.
func (m *model) load(now lease.Instant, h replica.Held) {
	m.counters.Loaded++
	m.keys[h.Key] = &modelKey{token: h.Token, expires: now.Add(h.Lease), lease: h.Lease}
	m.activeKeys++
	m.keyAdmission.takenAnyway(now, m.activeKeys, m.limits.keys)
}

// judgeEvents judges the events of a command, and checks that none is missing. Timeouts and hand-overs may be less
// than a tick late, except the hand-over of commandKey, which must be exact.
func (m *model) judgeEvents(now lease.Instant, events []keyedEvent, commandKey string) {
	m.Helper()
	for _, e := range events {
		m.judgeEvent(now, e)
	}
	m.returnWaiterPermits()
	overdue := now.Add(-(tick - 1))
	for key, k := range m.keys {
		handOverIsDue := k.expires <= overdue || k.expires <= now && key == commandKey
		for _, w := range k.queue {
			if w.deadline <= overdue {
				m.Fatalf("owner %d still waits for %.4s %v after its deadline, want a timeout", w.owner, key, now.Sub(w.deadline))
			}
			if handOverIsDue {
				m.Fatalf("owner %d still waits for %.4s %v after it became free, want a grant", w.owner, key, now.Sub(k.expires))
			}
		}
	}
}

// judgeEvent judges the outcome of one waiter, and removes the waiter from its queue.
func (m *model) judgeEvent(now lease.Instant, e keyedEvent) {
	m.Helper()
	position := slices.IndexFunc(m.queueOf(e.key), func(w modelWaiter) bool { return w.owner == e.Owner })
	if position < 0 {
		m.Fatalf("owner %d got %v for %.4s, want no event: it is not in the queue", e.Owner, e.Kind, e.key)
	}
	k := m.keys[e.key]
	w := k.queue[position]
	wantEqual(m, "the event's session", e.Session, w.session)
	k.queue = slices.Delete(k.queue, position, position+1)
	switch e.Kind {
	case TimedOut:
		if now < w.deadline {
			m.Fatalf("owner %d timed out %v before its deadline", w.owner, w.deadline.Sub(now))
		}
		m.counters.TimedOut++
	case Granted:
		m.checkMayHandOver(now, e, k, w)
		for _, ahead := range k.queue[:position] {
			if now < ahead.deadline {
				m.Fatalf("%.4s was granted to owner %d, want owner %d, which is ahead in the queue", e.key, w.owner, ahead.owner)
			}
		}
		m.counters.Handovers++
		m.waitNanos += uint64(now.Sub(w.since))
		m.forget(e.key)
		m.grant(now, e.key, e.Token, w.leaseSeconds, k.queue)
	case BusyTokens: // in place of a grant
		m.checkMayHandOver(now, e, k, w)
		wantAtLeast(m, "the last token at a refusal for lack of tokens", m.lastToken, maxToken)
		m.counters.BusyTokens++
	default:
		m.Fatalf("owner %d got %v, want %v, %v or %v", w.owner, e.Kind, TimedOut, Granted, BusyTokens)
	}
	m.checkToken(e.Kind, e.Token)
}

// checkMayHandOver checks that the key k is free, and that the wait of w has not timed out.
func (m *model) checkMayHandOver(now lease.Instant, e keyedEvent, k *modelKey, w modelWaiter) {
	m.Helper()
	if now < k.expires {
		m.Fatalf("owner %d got %v for %.4s %v before the holder's lease expires, want no event", w.owner, e.Kind, e.key, k.expires.Sub(now))
	}
	if now >= w.deadline {
		m.Fatalf("owner %d got %v for %.4s %v after its deadline, want %v", w.owner, e.Kind, e.key, now.Sub(w.deadline), TimedOut)
	}
}

func (m *model) checkToken(o Outcome, token uint64) {
	m.Helper()
	if (o == Granted) != (token != 0) {
		m.Fatalf("outcome %v has token %d, want a token with a grant and 0 otherwise", o, token)
	}
}

// grant makes a token the holder of a free key.
func (m *model) grant(now lease.Instant, key string, token uint64, leaseSeconds uint8, queue []modelWaiter) {
	m.Helper()
	wantAtLeast(m, "the new token", token, m.lastToken+1)
	wantAtMost(m, "the new token", token, maxToken)
	m.lastToken = token
	m.counters.Granted++
	expires := now.Add(lease.Seconds(leaseSeconds))
	if m.journal {
		expires = lease.Never
		m.unconfirmed = append(m.unconfirmed, token)
	}
	m.keys[key] = &modelKey{token: token, expires: expires, lease: lease.Seconds(leaseSeconds), queue: queue}
}

// forget removes the finished hold of a key, if there is one. If it has expired, it counts with its whole lease.
func (m *model) forget(key string) {
	if k := m.keys[key]; k != nil {
		m.holdNanos += uint64(k.lease)
		delete(m.keys, key)
	}
}

func (m *model) takeKeyPermit(now lease.Instant) {
	m.activeKeys++
	m.keyAdmission.taken(now, m.activeKeys, m.limits.keys)
}

// shrinkKeysTo accepts the shard's number of active keys, which falls as it notices expiries.
func (m *model) shrinkKeysTo(n int) {
	m.Helper()
	wantAtMost(m, "the number of active keys", n, m.activeKeys)
	if n < m.activeKeys {
		m.keyAdmission.returned(n, m.limits.keys)
	}
	m.activeKeys = n
}

func (m *model) returnWaiterPermits() {
	m.waiterAdmission.returned(m.waiters(), m.limits.waiters)
}

// modelAdmission specifies Admission (§7.1). It closes at 90 % of its limit. It opens below 75 %, or below 90 % after
// 2 s. The methods get the number of permits in use after the change that they report.
type modelAdmission struct {
	closed   bool
	closedAt lease.Instant
}

func (a *modelAdmission) taken(now lease.Instant, used, limit int) {
	a.closed = false
	a.takenAnyway(now, used, limit)
}

func (a *modelAdmission) takenAnyway(now lease.Instant, used, limit int) {
	if used*10 >= limit*9 {
		a.closed, a.closedAt = true, now
	}
}

func (a *modelAdmission) returned(used, limit int) {
	if used*4 < limit*3 {
		a.closed = false
	}
}

func (a *modelAdmission) admits(now lease.Instant, used, limit int) bool {
	if !a.closed {
		return true
	}
	return used*10 < limit*9 && now >= a.closedAt.Add(2*time.Second)
}
