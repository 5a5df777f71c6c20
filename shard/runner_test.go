package shard

import (
	"fmt"
	"strings"
	"time"

	"ticketing.example/lease"
)

// runner interprets a program, a string of bytes, as commands on a shard and
// holds everything the shard answers against the model. The same programs are
// the property test's, the fuzzer's and the regression seeds'.
type runner struct {
	failer
	source  []byte // the whole program
	program []byte // the rest of source
	shard   *Shard
	model   *model
	now     lease.Instant
	gens    map[Session]uint16 // the generation of each loop and slot
	issued  []uint64           // every token there was
	owners  uint64             // attempts so far; each has its own owner
	winner  uint64             // owner of the last attempt that was granted after waiting
	holders map[uint64]uint64  // the owner of each token
	trace   []line
	every   int // the whole state is checked once per this many commands; 0: after each
	checks  int
	log     *log // nil: a shard without a journal
}

const (
	testLoops = 2
	testSlots = 3
)

// testKeys are of all kinds of storage, and their hashes of all kinds of
// collision: equal, equal in the half that counts, neighbours that want the
// same slot, and at the end of the table so that a run wraps around.
var testKeys = []struct {
	key  string
	hash uint64
}{
	{"a", 7},
	{"b", 7},
	{strings.Repeat("c", 24), 7},
	{strings.Repeat("d", 28), 0xabcd<<32 | 7},
	{strings.Repeat("e", 29), 0xabcd<<32 | 7},
	{strings.Repeat("f", 64), uint64(unspread(0xffffffff))},
	{strings.Repeat("g", 65), uint64(unspread(0xffffffff))},
	{strings.Repeat("h", 128), uint64(unspread(0xfffffffe))},
	{strings.Repeat("h", 127) + "i", uint64(unspread(0x00000001))},
	{"j", 0},
	{"k", 1 << 63},
	{"l", 123456789},
}

// unspread returns the hash with a given fragment.
func unspread(fragment uint32) uint32 {
	inverse := uint32(1)
	for range 5 { // Newton: each round doubles the bits that are right
		inverse *= 2 - 0x9e3779b1*inverse
	}
	return fragment * inverse
}

var (
	testWaits  = []uint8{0, 1, 1, 2, 3, 255}
	testLeases = []uint8{1, 1, 2, 3, 5, 250}
	testJumps  = []time.Duration{
		1, 99 * time.Microsecond, tick - 1, tick, tick + 1, time.Millisecond, time.Second / 2,
		time.Second - 1, time.Second, time.Second + 1, 3 * time.Second, 5 * time.Second, 20 * time.Second, time.Hour,
	}
	testHolds  = []uint32{1, 2, 3, 250, 300, 100_000}
	testLimits = []int{1, 2, 3, 4, 8, 10, 20, 1000}
)

// run runs a program to its end and then the shard until it is empty.
func run(f failer, program []byte, journal bool) {
	f.Helper()
	r := &runner{failer: f, source: program, program: program, now: start, gens: map[Session]uint16{}, holders: map[uint64]uint64{}}
	r.model = &model{
		failer:     r,
		maxWaiters: testLimits[r.next(6)],
		maxKeys:    testLimits[r.next(len(testLimits))],
		maxTotal:   testLimits[r.next(len(testLimits))],
		maxHold:    time.Hour,
		keys:       map[string]*modelKey{},
	}
	b := NewBudgets(r.model.maxKeys, r.model.maxTotal)
	if r.next(8) == 7 {
		r.model.last = maxToken - uint64(r.next(16))
		b.Tokens = NewTokens(r.model.last)
	}
	r.shard = New(Config{MaxWaiters: r.model.maxWaiters, Budgets: b, Loops: testLoops, MaxHold: r.model.maxHold, Journal: journal}, r.now)
	if journal {
		r.log = newLog(r.model.last)
		r.model.journal = true
	} else if r.next(4) == 3 {
		r.model.pausedUntil = r.now.Add(testJumps[r.next(len(testJumps))])
		r.shard.Pause(r.model.pausedUntil, 0)
		r.logf("pause for %v", r.model.pausedUntil.Sub(r.now))
	}
	for len(r.program) > 0 {
		r.step()
	}
	r.drain()
}

// next takes the next byte of the program, below n.
func (r *runner) next(n int) int {
	if len(r.program) == 0 {
		return 0
	}
	b := int(r.program[0]) % n
	r.program = r.program[1:]
	return b
}

// step runs one command.
func (r *runner) step() {
	r.Helper()
	ops := 17
	if r.log != nil {
		ops = 20
	}
	switch op := r.next(ops); {
	case op < 6:
		r.acquire()
	case op < 10:
		r.release()
	case op < 11:
		r.leave()
	case op < 12:
		r.advance(r.now)
	case op < 13:
		r.jump(testJumps[r.next(len(testJumps))]) // and no Advance: the next command has to see to it
	case op < 14:
		r.advance(r.now.Add(testJumps[r.next(len(testJumps))]))
	case op < 15:
		if at := r.shard.Next(); at != lease.Never {
			r.advance(max(r.now, at.Add(-time.Duration(r.next(2)))))
		}
	case op < 16: // jump to the exact end of a wait or a lease, or just before
		if at := r.model.earliest(r.next(8)); at != lease.Never {
			r.jump(max(0, at.Sub(r.now)-time.Duration(r.next(2))))
		}
	case r.log == nil:
		r.resume()
	case op < 18:
		r.confirm(uint64(r.next(int(r.shard.Grants()-r.log.confirmed) + 1)))
	case op < 19:
		r.confirm(r.shard.Grants() - r.log.confirmed)
	default:
		if r.next(4) == 0 {
			r.newLeader()
		}
	}
}

func (r *runner) session() Session {
	who := Session{Slot: uint32(r.next(testSlots)), Loop: uint16(r.next(testLoops))}
	gen := r.gens[who]
	who.Gen = gen
	return who
}

func (r *runner) acquire() {
	r.Helper()
	k := testKeys[r.next(len(testKeys))]
	r.tryAcquire(k.key, k.hash, r.session(), testWaits[r.next(len(testWaits))], testLeases[r.next(len(testLeases))])
}

func (r *runner) tryAcquire(key string, hash uint64, who Session, wait, lease uint8) Outcome {
	r.Helper()
	r.owners++
	a := Attempt{Key: []byte(key), Hash: hash, Owner: r.owners, Session: who, WaitSeconds: wait, LeaseSeconds: lease, Connection: connectionOf(r.owners)}
	outcome, token := r.shard.Acquire(r.now, &a)
	r.logf("acquire %.4s owner %d of %v wait %d lease %d: %v %d", key, a.Owner, who, wait, lease, outcome, token)
	r.model.acquire(r.now, &a, outcome, token, r.events(), r.shard.Keys())
	clear(a.Key) // the shard must not have kept it
	if outcome == Granted {
		r.holders[token] = a.Owner
		r.issued = append(r.issued, token)
	}
	r.check()
	return outcome
}

func (r *runner) release() {
	r.Helper()
	k := testKeys[r.next(len(testKeys))]
	var token uint64
	if held := r.model.keys[k.key]; held != nil && held.lease != 0 { // else the holder is unknown
		token = held.token
	}
	switch kind := r.next(8); {
	case kind == 6 && len(r.issued) > 0:
		token = r.issued[len(r.issued)-1-r.next(len(r.issued))%len(r.issued)]
	case kind == 7:
		r.extend(k.key, k.hash, token, testHolds[r.next(len(testHolds))])
		return
	}
	r.tryRelease(k.key, k.hash, token)
}

func (r *runner) extend(key string, hash, token uint64, seconds uint32) {
	r.Helper()
	ok := r.shard.Extend(r.now, []byte(key), hash, token, seconds)
	r.logf("extend %.4s token %d by %d s: %v", key, token, seconds, ok)
	r.model.extend(r.now, key, token, seconds, ok, r.events(), r.shard.Keys())
	r.check()
	if ok && r.log != nil && r.log.decided.keys[key].Lease != lease.Seconds(seconds) {
		r.Fatalf("by the records the lease is now %v", r.log.decided.keys[key].Lease)
	}
}

func (r *runner) tryRelease(key string, hash, token uint64) bool {
	r.Helper()
	ok := r.shard.Release(r.now, []byte(key), hash, token)
	r.logf("release %.4s token %d: %v", key, token, ok)
	r.model.release(r.now, key, token, ok, r.events(), r.shard.Keys())
	r.check()
	return ok
}

func (r *runner) leave() {
	r.Helper()
	r.end(r.session())
}

// end ends a session; its slot's next user has another generation.
func (r *runner) end(who Session) {
	r.Helper()
	r.shard.RemoveWaiters(r.now, who)
	r.logf("leave %v", who)
	r.model.leave(r.now, who, r.events(), r.shard.Keys())
	r.gens[Session{Slot: who.Slot, Loop: who.Loop}]++
	r.check()
}

func (r *runner) jump(d time.Duration) {
	r.now = r.now.Add(d)
	r.logf("%v later, at %v", d, r.now.Sub(start))
}

func (r *runner) advance(to lease.Instant) {
	r.Helper()
	r.now = to
	r.shard.Advance(to)
	r.logf("advance to %v", to.Sub(start))
	r.model.advance(r.now, r.events(), r.shard.Keys())
	r.check()
	if at := r.shard.Next(); at <= to {
		r.Fatalf("after Advance(%d) Next is %d", to, at)
	}
}

// resume ends a pause, if there is one.
func (r *runner) resume() {
	r.Helper()
	if r.now < r.model.pausedUntil {
		r.shard.Resume(r.now)
		r.logf("resume")
		r.model.resume(r.now, r.events(), r.shard.Keys())
		r.check()
	}
}

// drain lets time end everything, and checks whether the shard is as new. A
// grant may be released before it is committed: the empty shard still expects
// its confirmation.
func (r *runner) drain() {
	r.Helper()
	for n := 0; ; n++ {
		if r.log != nil {
			r.confirm(r.shard.Grants() - r.log.confirmed)
		}
		if r.shard.Next() == lease.Never {
			break
		}
		if n > 2000 {
			r.Fatalf("not empty after %d advances", n)
		}
		r.advance(max(r.now, r.shard.Next()))
	}
	r.model.finish(r.shard)
	checkEmpty(r, r.shard)
}

// modelEvent is an event as the model reads it.
type modelEvent struct {
	Event
	key string
}

// events takes the shard's events away from it.
func (r *runner) events() []modelEvent {
	var events []modelEvent
	for _, e := range r.shard.Events() {
		events = append(events, modelEvent{e, string(r.shard.EventKey(&e))})
		r.logf("    %v %.4s owner %d of %v token %d", e.Kind, events[len(events)-1].key, e.Owner, e.Session, e.Token)
		if e.Kind == Granted {
			r.holders[e.Token] = e.Owner
			r.issued = append(r.issued, e.Token)
			r.winner = e.Owner
		}
	}
	r.shard.ClearEvents()
	if len(r.shard.Events()) != 0 || len(r.shard.arena) != 0 {
		r.Fatalf("%d events and %d B of keys after ClearEvents", len(r.shard.Events()), len(r.shard.arena))
	}
	return events
}

// check holds the shard's state against the model's and against itself.
func (r *runner) check() {
	r.Helper()
	if r.log != nil {
		r.replayRecords()
	}
	if r.checks++; r.checks%max(r.every, 1) == 0 {
		r.model.compare(r.now, r.shard)
		r.compareList()
		checkState(r, r.shard)
	}
}

func (r *runner) logf(format string, args ...any) {
	r.trace = append(r.trace, line{format, args})
}

// line is a line of the trace, made when it is shown.
type line struct {
	format string
	args   []any
}

func (l line) String() string { return fmt.Sprintf(l.format, l.args...) }

// Fatalf fails with the commands that led there.
func (r *runner) Fatalf(format string, args ...any) {
	r.Helper()
	done := r.source[:len(r.source)-len(r.program)]
	var trace strings.Builder
	for _, l := range r.trace[max(0, len(r.trace)-40):] {
		fmt.Fprintln(&trace, l)
	}
	r.failer.Fatalf("%s\nprogram %q\nends:\n%s", fmt.Sprintf(format, args...), done, &trace)
}
