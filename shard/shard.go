package shard

import (
	"fmt"
	"time"

	"ticketing.example/cluster/replica"
	"ticketing.example/internal/quota"
	"ticketing.example/internal/slab"
	"ticketing.example/lease"
)

// maxQueue is the hard cap of Config.MaxWaiters (§7).
const maxQueue = 16384

// Config configures a shard.
type Config struct {
	MaxWaiters int           // waiters a key's queue holds (§7), 1..16384
	Budgets    *Budgets      // shared by all shards of the server
	Loops      int           // home loops there are; Session.Loop is below it
	MaxHold    time.Duration // how long a key is held in all, at most, by extensions; 0: there are none
	Journal    bool          // decisions are replicated: record them, and start leases with Confirm
	Gate       replica.Gate  // says whether names, sets, shares and mixed limits may be recorded; nil: all but names
	Index      int           // of this shard, as Locator and Mail name it
	Locator    Locator       // needed for key sets, Restore and Revert
	Observer   Observer      // may be nil
}

// Shard is one shard. It belongs to one goroutine.
type Shard struct {
	wheel       *lease.Wheel // one timer per waiter
	expiries    expiries
	index       index
	entries     entries
	budgets     *Budgets
	quotas      *quota.Table // nil: none
	lastQuota   *quota.Quota // that was found last; may be nil
	quotaQueues []quotaQueue
	retryAt     lease.Instant // when to look at them; Never if there are none
	maxWaiters  uint16
	maxHold     time.Duration
	observer    Observer

	keys        keyStore
	extras      slab.Slab[extra]
	tallies     slab.Slab[tally]
	sharedHolds int // entries of that kind
	waiters     slab.Slab[waiter]
	sessions    [][]sessionAttempts // by loop and slot
	clients     clients
	byOwner     index // the waiters and shares that can be cancelled

	// Key sets.
	self          int
	locator       Locator
	parts         refs[*part] // those with a key of this shard, from the first mail to the drop
	spareSets     []*set
	ownMail, mail []Mail

	// For the state directory (stored.go).
	changes       []Change
	longestLease  uint8
	awaitedLeases [256]uint32 // waiters, by the seconds of their lease

	pausedUntil   lease.Instant      // no free key is granted before
	oldTokenBound uint64             // greater than every token issued before the crash that the pause is for
	freed         map[freedHold]bool // holds that an operator has freed in the pause

	sweepAt   lease.Instant // when the next piece of the sweep is due, while there is a key
	sweepNow  lease.Instant // of the piece that runs
	sweepFrom uint32        // where the next piece starts; 0 begins a pass
	sweepOne  func(i uint32)

	events   []Event
	arena    []byte // keys of events
	counters Counters
	journal  *journal // nil on a single node
}

// New returns an empty shard. A Config out of its bounds is a defect of the
// caller and panics.
func New(cfg Config, now lease.Instant) *Shard {
	if cfg.MaxWaiters < 1 || cfg.MaxWaiters > maxQueue || cfg.Loops < 1 || cfg.Budgets == nil {
		panic(fmt.Sprintf("shard: bad config: %+v", cfg))
	}
	s := &Shard{
		wheel:      lease.NewWheel(now),
		budgets:    cfg.Budgets,
		retryAt:    lease.Never,
		maxWaiters: uint16(cfg.MaxWaiters),
		maxHold:    cfg.MaxHold,
		sessions:   make([][]sessionAttempts, cfg.Loops),
		self:       cfg.Index,
		locator:    cfg.Locator,
		observer:   cfg.Observer,
	}
	s.index.init()
	s.byOwner.init()
	s.expiries.reset()
	if cfg.Journal {
		s.journal = &journal{gate: cfg.Gate}
	}
	s.sweepOne = s.sweepEntry
	return s
}

// Counters returns the shard's counters, live; read them on its goroutine.
func (s *Shard) Counters() *Counters { return &s.counters }

// Keys returns how many keys have an entry.
func (s *Shard) Keys() int { return s.index.count - s.sharedHolds }

// Waiters returns how many attempts are parked.
func (s *Shard) Waiters() int { return s.waiters.Len() }

// Fetch reads where a search for the key of that hash starts, so that it is near
// when the search comes. The result has no meaning.
func (s *Shard) Fetch(hash uint64) uint64 {
	fragment := fragmentOf(hash)
	t := s.index.tableOf(fragment)
	return t.at(t.home(fragment))
}

// find returns the index and the entry of a key, or 0 and nil, and its slot: the one that
// it has or would get. All are valid until the index changes.
func (s *Shard) find(fragment uint32, key []byte) (t *table, pos, i uint32, e *entry) {
	t = s.index.tableOf(fragment)
	for pos = t.home(fragment); ; pos = t.next(pos) {
		slot := t.at(pos)
		if slot == 0 {
			return t, pos, 0, nil
		}
		if uint32(slot>>32) == fragment {
			e = s.entries.At(uint32(slot))
			if e.kind != sharedHold && string(s.keys.keyOf(e)) == string(key) {
				return t, pos, uint32(slot), e
			}
		}
	}
}
