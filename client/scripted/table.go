package scripted

import (
	"cmp"
	"slices"
	"strings"
	"sync"
	"time"

	"ticketing.example/codec"
)

// table is the lock table with which Honest (order.go) imitates a real server. It is as simple as possible:
// one mutex, and one timer per attempt. An acquire of several keys joins all their queues at once.
type table struct {
	mu     sync.Mutex
	token  uint64                // the last fencing token issued
	queues map[string][]*attempt // each key's holders, then its waiters
	grants map[string]int        // number of grants, by key
	closed bool

	maxHold time.Duration // 0 means that extend frames are rejected as an unknown op
}

// attempt is an acquire that waits or holds.
type attempt struct {
	Frame
	conn    *Conn // nil if created by Server.Hold
	send    func([]byte)
	token   uint64        // 0 while the attempt waits
	mask    codec.Permits // of a grant of several permits
	granted time.Time
	timer   *time.Timer // fires when the wait times out or, after the grant, the lease expires
	ends    time.Time   // when timer fires
	kept    bool
	orphan  bool // created by Server.HoldDisconnected
	isDead  bool // created by Server.HoldDeadJob
}

func (f Frame) keys() []string {
	keys, _ := codec.CutPermits(f.Key)
	return strings.Split(keys, " ")
}

// holds returns how many of a key's places an attempt takes.
func (a *attempt) holds() int { return max(1, a.Permits) }

// grantedText returns what the frames about a's hold have in place of keys.
func (a *attempt) grantedText() string {
	keys, _ := codec.CutPermits(a.Key)
	return codec.JoinPermits(keys, a.mask)
}

// defaultMaxHold is the default of a real server.
const defaultMaxHold = 24 * time.Hour

func newTable() *table {
	return &table{queues: make(map[string][]*attempt), grants: make(map[string]int), maxHold: defaultMaxHold}
}

// acquire queues an attempt, and grants it at once if possible (protocol §3).
func (t *table) acquire(c *Conn, f Frame, send func([]byte)) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.closed {
		return
	}
	a := &attempt{Frame: f, conn: c, send: send}
	for _, key := range a.keys() {
		t.queues[key] = append(t.queues[key], a)
	}
	switch {
	case t.maybeGrant(a):
	case f.Wait == 0, f.Again && t.isWatched(a):
		t.end(a)
	default:
		t.endAfter(a, cmp.Or(f.ExactWait, time.Duration(max(uint32(f.Wait), f.LongWait))*time.Second))
	}
}

// maybeGrant grants a's keys if, in each queue, only holders with a's Limit are ahead of it, and leave room
// for it. The lease starts now (§3.5).
func (t *table) maybeGrant(a *attempt) bool {
	for _, key := range a.keys() {
		holds := a.holds()
		for _, ahead := range t.queues[key] {
			if ahead == a {
				break
			}
			holds += ahead.holds()
			if ahead.token == 0 || ahead.Limit != a.Limit || holds > int(a.Limit) {
				return false
			}
		}
	}
	for _, key := range a.keys() {
		t.grants[key]++
	}
	t.issueTokens(a)
	a.granted = time.Now()
	t.endAfter(a, time.Duration(a.Lease)*time.Second)
	a.send(codec.AppendGranted(nil, a.token, a.ID, a.grantedText()))
	return true
}

// issueTokens gives a its token and, for several permits, its mask.
func (t *table) issueTokens(a *attempt) {
	if a.Permits == 0 {
		a.token = t.nextFreeToken(a)
		return
	}
	t.token++
	ticket := t.token
	for range a.Permits {
		a.mask |= 1 << (t.nextFreeToken(a) - ticket - 1)
	}
	a.token = ticket
}

// nextFreeToken skips the tokens that would give a the slot of a holder.
func (t *table) nextFreeToken(a *attempt) uint64 {
	t.token++
	for a.Slot && t.isSlotTaken(a) {
		t.token++
	}
	return t.token
}

func (t *table) isSlotTaken(a *attempt) bool {
	slots := uint64(a.Limit)
	for _, h := range t.queues[a.keys()[0]] {
		for token := range h.mask.Tokens(h.token) {
			if h.token != 0 && token%slots == t.token%slots {
				return true
			}
		}
	}
	return false
}

func (t *table) endAfter(a *attempt, d time.Duration) {
	a.stop()
	var timer *time.Timer
	timer = time.AfterFunc(d, func() {
		t.mu.Lock()
		defer t.mu.Unlock()
		if a.timer == timer {
			t.end(a)
		}
	})
	a.timer, a.ends = timer, time.Now().Add(d)
}

func (a *attempt) stop() {
	if a.timer != nil {
		a.timer.Stop()
		a.timer = nil
	}
}

// end removes a waiter with a timeout reply, or a holder without a reply.
func (t *table) end(a *attempt) {
	if a.token == 0 {
		a.send(t.timeoutOf(a))
	}
	if a.kept {
		t.skipWatchers(a)
	}
	t.remove(a)
}

// remove takes attempts out of their queues, and hands their keys over.
func (t *table) remove(all ...*attempt) {
	var keys []string
	for _, a := range all {
		a.stop()
		for _, key := range a.keys() {
			t.queues[key] = slices.DeleteFunc(t.queues[key], func(other *attempt) bool { return other == a })
			keys = append(keys, key)
		}
	}
	for _, key := range keys {
		for _, a := range t.queues[key] {
			if a.token == 0 && !t.maybeGrant(a) {
				break
			}
		}
		if len(t.queues[key]) == 0 {
			delete(t.queues, key)
		}
	}
}

// find returns a matching attempt on the first key of f, or nil.
func (t *table) find(f Frame, match func(*attempt) bool) *attempt {
	for _, a := range t.queues[f.keys()[0]] {
		if match(a) {
			return a
		}
	}
	return nil
}

func (t *table) holder(f Frame) *attempt {
	return t.find(f, func(a *attempt) bool { return a.token != 0 && a.token == f.ID && a.grantedText() == f.Key })
}

func (t *table) release(f Frame, send func([]byte)) {
	t.mu.Lock()
	defer t.mu.Unlock()
	a := t.holder(f)
	if a == nil {
		send(codec.AppendNotHeld(nil, f.ID, f.Key))
		return
	}
	send(codec.AppendReleased(nil, f.ID, f.Key))
	a.kept = a.kept || f.Keep
	t.end(a)
}

// extend sets a new lease, within maxHold. Token 0 with 0 seconds queries maxHold (protocol §4.6).
func (t *table) extend(c *Conn, f Frame, send func([]byte)) {
	t.mu.Lock()
	defer t.mu.Unlock()
	a, lease := t.holder(f), time.Duration(f.Seconds)*time.Second
	switch {
	case f.ID == 0 && f.Seconds == 0:
		send(codec.AppendExtended(nil, uint64(t.maxHold/time.Second), f.Key))
	case a != nil && f.Slot && f.Limit != max(a.Limit, 1):
		send(codec.AppendNotHeld(nil, f.ID, f.Key))
	case a != nil && c.channel != nil && time.Since(a.granted) > t.maxHold-lease: // a channel means protocol level 2
		send(codec.AppendRefused(nil, f.ID, f.Op, codec.RefusalMaxHold, f.Key))
	case a == nil || time.Since(a.granted) > t.maxHold-lease:
		send(codec.AppendNotHeld(nil, f.ID, f.Key))
	default:
		if f.Renew {
			lease = max(lease, time.Until(a.ends))
		} else {
			a.kept = f.Keep
		}
		t.endAfter(a, lease)
		send(codec.AppendExtended(nil, f.ID, f.Key))
	}
}

// cancel removes the same client's attempt with the frame's owner ID, whether it waits or holds.
func (t *table) cancel(c *Conn, f Frame, send func([]byte)) {
	t.mu.Lock()
	defer t.mu.Unlock()
	isOwn := func(a *attempt) bool { return a.conn != nil && a.conn.client == c.client }
	if a := t.find(f, func(a *attempt) bool { return a.ID == f.ID && a.Key == f.Key && isOwn(a) }); a != nil {
		t.end(a)
	}
	send(answer(codec.StatusCancelled, f))
}

// MaxHold sets MAX_HOLD, the longest total time of an extended hold. The default is 24 h; 0 disables lease extensions.
func (s *Server) MaxHold(d time.Duration) {
	t := s.table
	t.mu.Lock()
	defer t.mu.Unlock()
	t.maxHold = d
}

func (t *table) maxHoldSeconds() uint64 {
	t.mu.Lock()
	defer t.mu.Unlock()
	return uint64(t.maxHold / time.Second)
}

// leave removes the waiters of a closed connection. Its holds stay (§3.7).
func (t *table) leave(c *Conn) {
	t.mu.Lock()
	defer t.mu.Unlock()
	var waiters []*attempt
	for _, queue := range t.queues {
		for _, a := range queue {
			if a.conn == c && a.token == 0 {
				waiters = append(waiters, a)
			}
		}
	}
	t.remove(waiters...)
}

func (t *table) close() {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.closed = true
	for _, queue := range t.queues {
		for _, a := range queue {
			a.stop()
		}
	}
	clear(t.queues)
}

// Held returns the token that holds key in the lock table, the oldest if there are several, or 0.
func (s *Server) Held(key string) uint64 {
	t := s.table
	t.mu.Lock()
	defer t.mu.Unlock()
	if queue := t.queues[key]; len(queue) > 0 {
		return queue[0].token
	}
	return 0
}

// Waiting returns how many attempts wait for key in the lock table.
func (s *Server) Waiting(key string) (n int) {
	t := s.table
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, a := range t.queues[key] {
		if a.token == 0 {
			n++
		}
	}
	return n
}

// Granted returns how often the lock table has granted key.
func (s *Server) Granted(key string) int {
	t := s.table
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.grants[key]
}

// Hold locks a free key for d, as another client would.
func (s *Server) Hold(key string, d time.Duration) { s.table.plant(key, d, &attempt{}) }

// HoldDisconnected is Hold by a client that was then killed.
func (s *Server) HoldDisconnected(key string, d time.Duration) {
	s.table.plant(key, d, &attempt{orphan: true})
}

// HoldDeadJob is Hold by a job whose host has died. So other jobs that time out behind it are told of a doubt (E14).
func (s *Server) HoldDeadJob(key string, d time.Duration) {
	s.table.plant(key, d, &attempt{isDead: true})
}

func (t *table) plant(key string, d time.Duration, a *attempt) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.token++
	a.Key = key
	a.token, a.granted = t.token, time.Now()
	t.queues[key] = []*attempt{a}
	t.endAfter(a, d)
}
