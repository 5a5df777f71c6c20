// Package history remembers notable holds and contended keys in bounded memory.
//
// Event loops put notes into rings of their own, and a goroutine moves them to the store that
// package admin reads. It never sees a token, and never makes a loop wait. A loop allocates only
// for the keys that an operator frees.
package history

import (
	"bytes"
	"context"
	"encoding/json"
	"io"
	"runtime"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"ticketing.example/codec"
	"ticketing.example/internal/admin/api"
	"ticketing.example/internal/printable"
	"ticketing.example/internal/quota"
	"ticketing.example/shard"
)

// With the longest keys and names, these limits add up to about 9 MB.
const (
	ringSlots       = 8192 // of all loops together
	collectInterval = 100 * time.Millisecond
	notesPerYield   = 128 // notes between two yields: some 100 µs
	maxEvents       = 12_000
	maxPerSeries    = 1000 // holds of one key, and likewise its timeouts
	topMinutes      = 60
	topPerMinute    = 128  // keys kept of a past minute
	topRows         = 2048 // of the current minute; when full, they are summed and cut to half
)

// Config configures a Recorder.
type Config struct {
	Loops   int
	Node    string                         // empty: a single node
	Address func(connection uint32) string // names a client that gave no name
	User    func(connection uint32) string // of ACCESS_FILE; may be nil
	Log     io.Writer                      // gets each event as a JSON line and must not block; may be nil
}

// Recorder is a loop.Observer. Its other methods are for any goroutine but a loop's.
type Recorder struct {
	cfg     Config
	started time.Time
	rings   []ring
	dropped atomic.Uint64
	quotas  atomic.Pointer[quota.Table]

	mu    sync.Mutex // its holder is the one reader of the rings
	store store
	top   topKeys
	added uint64 // notes
}

// ring is a queue with one writer and one reader. The slots from read to written are the reader's.
type ring struct {
	slots         []slot
	written, read atomic.Uint64
	freed         freedKeys

	// The writer's: slots that each quota has taken of the second half, and read at that time.
	usedByQuota [1 + quota.MaxPrefixes]uint16
	resetAt     uint64
}

// admits reports whether the ring has room for a note. Its second half is divided among the
// quotas, so that a burst of one prefix leaves room for the others.
func (q *ring) admits(keys []byte, slots uint8, quotas *quota.Table) bool {
	read, size := q.read.Load(), uint64(len(q.slots))
	used := q.written.Load() + uint64(slots) - read
	if used > size || used <= size/2 || quotas == nil {
		return used <= size
	}
	if read-q.resetAt >= size/2 {
		clear(q.usedByQuota[:])
		q.resetAt = read
	}
	taken := &q.usedByQuota[1+quotas.Index(keys)]
	if int(*taken)*(1+len(quotas.All())) >= len(q.slots)/2 {
		return false
	}
	*taken += uint16(slots)
	return true
}

type slot struct {
	record
	connection uint32
	keyLen     uint8
	key        [codec.MaxKey]byte
}

func (s *slot) fill(r *record, connection uint32, key []byte) {
	s.record, s.connection, s.keyLen = *r, connection, uint8(copy(s.key[:], key))
}

// New returns an empty Recorder whose coverage starts at now.
func New(cfg Config, now time.Time) *Recorder {
	r := &Recorder{cfg: cfg, started: now, rings: make([]ring, cfg.Loops), store: store{partitions: map[string]*partition{}, series: map[seriesID]*series{}}}
	for i := range r.rings {
		r.rings[i].slots = make([]slot, ringSlots/cfg.Loops)
	}
	return r
}

// SetQuotas names the prefixes that must not push each other's events out.
func (r *Recorder) SetQuotas(t *quota.Table) { r.quotas.Store(t) }

// Observe implements loop.Observer.
func (r *Recorder) Observe(loop int, at time.Time, n shard.Note) {
	q, space := &r.rings[loop], []byte{' '}
	rec := record{
		name: n.Name, at: at.UnixNano(), waited: n.Waited, held: n.Held, limit: n.Limit, kept: n.Kept, ending: n.Ending,
		keys: uint8(bytes.Count(n.Keys, space) + 1),
	}
	next, size := q.written.Load(), uint64(len(q.slots))
	freed := n.Ending == shard.ByOperator
	if !freed && !q.admits(n.Keys, rec.keys, r.quotas.Load()) {
		r.dropped.Add(uint64(rec.keys))
		return
	}
	for rest := n.Keys; len(rest) > 0; {
		var key []byte
		key, rest, _ = bytes.Cut(rest, space)
		if freed {
			k := &freedKey{ringPosition: next}
			k.fill(&rec, n.Connection, key)
			q.freed.push(k)
		} else {
			q.slots[next%size].fill(&rec, n.Connection, key)
			next++
		}
	}
	q.written.Store(next)
}

// Dropped returns how many events found their ring full.
func (r *Recorder) Dropped() uint64 { return r.dropped.Load() }

// DroppedLines returns how many events the log has lost, if its writer counts them.
func (r *Recorder) DroppedLines() uint64 {
	if log, ok := r.cfg.Log.(interface{ Dropped() uint64 }); ok {
		return log.Dropped()
	}
	return 0
}

// Run empties the rings until ctx is done, and once more then. It polls, because waking it
// would cost a loop a mutex.
func (r *Recorder) Run(ctx context.Context) {
	tick := time.NewTicker(collectInterval)
	defer tick.Stop()
	for done := false; !done; {
		select {
		case <-ctx.Done():
			done = true
		case <-tick.C:
		}
		r.mu.Lock()
		r.collectLocked()
		r.mu.Unlock()
	}
}

func (r *Recorder) collectLocked() {
	for i := range r.rings {
		q := &r.rings[i]
		end := q.written.Load() // first, so that no key freed before it is left for later
		for _, k := range q.freed.take() {
			r.readRing(q, k.ringPosition)
			r.add(&k.slot)
		}
		r.readRing(q, end)
	}
}

func (r *Recorder) readRing(q *ring, end uint64) {
	for ; q.read.Load() < end; q.read.Add(1) {
		r.add(&q.slots[q.read.Load()%uint64(len(q.slots))])
	}
}

func (r *Recorder) add(s *slot) {
	if r.added++; r.added%notesPerYield == 0 {
		runtime.Gosched() // the loops may have no other processor
	}
	key := string(s.key[:s.keyLen])
	r.top.add(key, &s.record, r.quotas.Load())
	if s.ending == shard.ShortWaits {
		return
	}
	if s.name == "" {
		s.name = r.cfg.Address(s.connection)
	}
	if r.cfg.User != nil {
		s.user = r.cfg.User(s.connection)
	}
	var prefix string
	if q := r.quotas.Load().Find(s.key[:s.keyLen]); q != nil {
		prefix = q.Prefix
	}
	r.store.add(prefix, key, s.record)
	if r.cfg.Log == nil {
		return
	}
	line, _ := json.Marshal(s.event(key, r.cfg.Node)) // every field can be encoded
	line = append(printable.JSON(line), '\n')
	if log, ok := r.cfg.Log.(queuedLog); ok && s.ending == shard.ByOperator {
		log.WriteReserved(line)
	} else {
		r.cfg.Log.Write(line)
	}
}

// Query selects the events of a key whose wait or hold overlaps a period. A zero field but Limit
// does not restrict.
type Query struct {
	Key, Prefix  string
	Holder       string // a part of the client's name
	Since, Until time.Time
	Limit        int
}

// Matches reports whether the query selects a client's wait and hold between two times.
func (q *Query) Matches(key, name string, begin, end time.Time) bool {
	return q.hasKey(key) && strings.Contains(name, q.Holder) && !end.Before(q.Since) && (q.Until.IsZero() || !begin.After(q.Until))
}

func (q *Query) hasKey(key string) bool {
	return (q.Key == "" || key == q.Key) && strings.HasPrefix(key, q.Prefix)
}

// Events returns the newest events that match.
func (r *Recorder) Events(q Query) api.Events {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.collectLocked()
	found, evictedUpTo := r.store.find(q, r.quotas.Load())
	answer := api.Events{Matching: len(found), Events: []api.Event{}, Coverage: r.coverage(time.Unix(0, evictedUpTo))}
	for _, e := range found[:min(len(found), q.Limit)] {
		answer.Events = append(answer.Events, e.event(e.series.key, r.cfg.Node))
	}
	return answer
}

// Top returns the keys that were waited for longest in the hour before now.
func (r *Recorder) Top(now time.Time, q Query) api.Top {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.collectLocked()
	q.Since = now.Truncate(time.Minute).Add(-topMinutes * time.Minute)
	if q.Holder == "" {
		rows := slices.DeleteFunc(r.top.rowsSince(q.Since), func(row api.TopKey) bool { return !q.hasKey(row.Key) })
		return api.Top{Keys: api.Rank(rows, q.Limit), Coverage: r.coverage(q.Since)}
	}
	rows := []api.TopKey{}
	found, evictedUpTo := r.store.find(q, r.quotas.Load()) // the sums have no names
	for _, e := range found {
		if row, counts := e.topRow(e.series.key); counts {
			rows = append(rows, row)
		}
	}
	return api.Top{Keys: api.Rank(rows, q.Limit), Coverage: r.coverage(time.Unix(0, max(evictedUpTo, q.Since.UnixNano())))}
}

func (r *Recorder) coverage(since time.Time) []api.Coverage {
	if since.Before(r.started) {
		since = r.started
	}
	return []api.Coverage{{Node: r.cfg.Node, Since: since.UTC(), Dropped: r.Dropped()}}
}
