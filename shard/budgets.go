package shard

import (
	"math"
	"sync/atomic"
	"time"

	"ticketing.example/lease"
)

// Constants of §7.
const (
	acquiresInFlight = 4096 // acquires decoded, and neither answered nor parked
	releasesInFlight = 512  // releases decoded and not answered, in a lane of their own
)

// Budgets are the limits of §7 that all shards and loops of a server share.
// Every field is safe for any number of goroutines.
type Budgets struct {
	Keys     *Admission // active keys: from grant until the release or expiry is noticed
	Waiters  *Admission // attempts parked in any queue
	Acquires *Admission // acquires in flight; taken and given by the loops
	Releases *Lane      // releases in flight; taken and given by the loops
	Tokens   *Tokens    // where every grant takes its token
}

// NewBudgets returns the budgets of a server that starts: nothing used, and
// tokens from 1. Both limits are at least 1.
func NewBudgets(maxKeys, maxTotalWaiters int) *Budgets {
	return &Budgets{
		Keys:     NewAdmission(maxKeys),
		Waiters:  NewAdmission(maxTotalWaiters),
		Acquires: NewAdmission(acquiresInFlight),
		Releases: NewLane(releasesInFlight),
		Tokens:   NewTokens(0),
	}
}

// Admission is a limit with hysteresis (§7): it closes when its use reaches
// 90 % of the limit and opens again when its use falls below 75 %. It also opens
// when it has been closed for reopenAfter and its use is below 90 %: otherwise a
// use that stays between the two would keep it closed for ever. While it is
// closed it admits nothing, so its use never passes the limit.
type Admission struct {
	word     atomic.Uint64 // used<<1 | closed
	closedAt atomic.Int64  // the instant at which it closed last
	limit    uint64
	_        [104]byte // a pair of cache lines of its own: shards on all cores write word
}

const admissionClosed = 1

// reopenAfter is how long an admission is closed at most while its use is below
// 90 %.
const reopenAfter = 2 * time.Second

// NewAdmission returns an open admission with nothing used. A limit below 1
// counts as 1.
func NewAdmission(limit int) *Admission {
	return &Admission{limit: uint64(max(limit, 1))}
}

// Take takes one, or reports false while the admission is closed. The Take
// that makes the use reach 90 % of the limit closes it behind itself.
func (a *Admission) Take(now lease.Instant) bool {
	for {
		old := a.word.Load()
		if !a.admits(old, now) {
			return false
		}
		if a.compareAndSwap(old, old+2, now) {
			return true
		}
	}
}

// TakeAnyway takes one even while the admission is closed, for a key that is held
// already and only becomes known here.
func (a *Admission) TakeAnyway(now lease.Instant) {
	for {
		old := a.word.Load()
		if a.compareAndSwap(old, old+2, now) {
			return
		}
	}
}

// TakeBelow takes one if fewer than level are taken, even while the admission is closed.
func (a *Admission) TakeBelow(now lease.Instant, level int) bool {
	for old := a.word.Load(); int(old>>1) < level; old = a.word.Load() {
		if a.compareAndSwap(old, old+2, now) {
			return true
		}
	}
	return false
}

// compareAndSwap replaces old by next, which is closed if its use is 90 % of the limit. It fails, and
// changes nothing, if another goroutine was quicker.
func (a *Admission) compareAndSwap(old, next uint64, now lease.Instant) bool {
	full := a.atCloseLevel(next)
	if full {
		next |= admissionClosed
	}
	if !a.word.CompareAndSwap(old, next) {
		return false
	}
	if full {
		a.closedAt.Store(int64(now))
	}
	return true
}

func (a *Admission) atCloseLevel(word uint64) bool { return word>>1*10 >= a.limit*9 }

func (a *Admission) admits(word uint64, now lease.Instant) bool {
	return word&admissionClosed == 0 ||
		!a.atCloseLevel(word) && now.Sub(lease.Instant(a.closedAt.Load())) >= reopenAfter
}

// Give gives n back that were taken. The Give that makes the use fall below
// 75 % of the limit opens the admission.
func (a *Admission) Give(n int) {
	for {
		old := a.word.Load()
		next := old - uint64(n)<<1
		if next>>1*4 < a.limit*3 {
			next &^= admissionClosed
		}
		if a.word.CompareAndSwap(old, next) {
			return
		}
	}
}

// Open reports whether the next Take would be admitted.
func (a *Admission) Open(now lease.Instant) bool { return a.admits(a.word.Load(), now) }

// Used returns how many are taken.
func (a *Admission) Used() int { return int(a.word.Load() >> 1) }

// Limit returns the hard limit.
func (a *Admission) Limit() int { return int(a.limit) }

// Lane is a plain limit: it admits up to its limit and has no hysteresis, so
// that releases wait for room and are never refused (§4.3).
type Lane struct {
	used  atomic.Int64
	limit int64
	_     [112]byte // see Admission
}

// NewLane returns a lane with nothing used. A limit below 1 counts as 1.
func NewLane(limit int) *Lane { return &Lane{limit: int64(max(limit, 1))} }

// TryTake takes one, or reports false when the limit is reached.
func (l *Lane) TryTake() bool { return l.TakeBelow(int(l.limit)) }

// TakeBelow takes one if fewer than level are taken. The level is at most the limit.
func (l *Lane) TakeBelow(level int) bool {
	for {
		used := l.used.Load()
		if used >= int64(level) {
			return false
		}
		if l.used.CompareAndSwap(used, used+1) {
			return true
		}
	}
}

// Give gives n back that were taken.
func (l *Lane) Give(n int) { l.used.Add(-int64(n)) }

// Used returns how many are taken.
func (l *Lane) Used() int { return int(l.used.Load()) }

// Limit returns the limit.
func (l *Lane) Limit() int { return int(l.limit) }

// maxToken is where Tokens fails closed (§5): every token fits into a signed number
// of 64 bits.
const maxToken = math.MaxInt64 - tokenMargin

// tokenMargin is more than the goroutines that can pass the check of a limit together.
const tokenMargin = 1 << 20

// Tokens issues fencing tokens: each greater than every one before it, over
// all keys and shards (§5).
type Tokens struct {
	last  atomic.Uint64
	limit atomic.Uint64
	_     [112]byte // see Admission
}

// NewTokens returns tokens that go on after last; 0 starts at 1.
func NewTokens(last uint64) *Tokens {
	t := &Tokens{}
	t.last.Store(last)
	t.limit.Store(maxToken)
	return t
}

// Next issues a token, or reports false while the limit is reached.
func (t *Tokens) Next() (uint64, bool) {
	if t.last.Load() >= t.limit.Load() {
		return 0, false
	}
	return t.last.Add(1), true
}

// Reserve limits the tokens: none above upTo is issued until the next Reserve.
func (t *Tokens) Reserve(upTo uint64) { t.limit.Store(min(maxToken, upTo-min(upTo, tokenMargin))) }

// Left returns how many tokens can be issued before the limit.
func (t *Tokens) Left() uint64 {
	last, limit := t.last.Load(), t.limit.Load()
	return limit - min(last, limit)
}

// Reset makes the tokens go on after last, which may be below the last issued: a
// new lead does not know of tokens that were never replicated.
func (t *Tokens) Reset(last uint64) { t.last.Store(last) }

// Last returns the last token issued; 0 if none was.
func (t *Tokens) Last() uint64 { return t.last.Load() }
