package shard

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"ticketing.example/lease"
)

// runner executes commands on one shard, and has the model (model_test.go) judge each. If a check fails, it prints
// the last commands.
//
// The commands come from a program, which is any string of bytes. Each byte makes one choice: first the shard's
// configuration, then a command, its arguments, the next command, and so on. So random tests, the fuzzer and the
// regression cases in testdata share one format. A change to the choices or their order changes what those cases do.
type runner struct {
	failer
	shard *Shard
	model *model
	log   *clusterLog // nil on a single node
	now   lease.Instant

	program []byte
	used    int // the number of the program's bytes that have made their choice

	generations     map[Session]uint16 // by loop and slot, with Gen 0
	lastOwner       uint64             // each attempt has a new owner
	issued          []uint64           // all tokens, in order
	ownerOf         map[uint64]uint64  // by token
	lastHandedOwner uint64             // the owner of the last waiter that was granted

	commands   int // the number of commands so far
	checkEvery int // the whole state is checked once in this many commands
	trace      []traceLine
}

// The sessions of a program.
const (
	testLoops = 2
	testSlots = 3 // per loop
)

// testKeys have lengths on both sides of each limit of the key store (28 and 64 bytes), and hashes that collide in
// each possible way.
var testKeys = []struct {
	key  string
	hash uint64
}{
	// Equal hashes.
	{"a", 7},
	{"b", 7},
	{strings.Repeat("c", 24), 7},
	// Equal to those in the low half, which is all that the table uses.
	{strings.Repeat("d", 28), 0xabcd<<32 | 7},
	{strings.Repeat("e", 29), 0xabcd<<32 | 7},
	// In the table's last slot, so that probing wraps around.
	{strings.Repeat("f", 64), hashWithFragment(0xffffffff)},
	{strings.Repeat("g", 65), hashWithFragment(0xffffffff)},
	{strings.Repeat("h", 128), hashWithFragment(0xfffffffe)},
	// In the table's first slot.
	{strings.Repeat("h", 127) + "i", hashWithFragment(0x00000001)},
	{"j", 0},
	{"k", 1 << 63},
	// No collision.
	{"l", 123456789},
}

// hashWithFragment is the inverse of fragmentOf.
func hashWithFragment(fragment uint32) uint64 {
	inverse := uint32(1) // of the factor in fragmentOf, modulo 2^32
	for range 5 {        // Newton's method: each round doubles the number of correct bits
		inverse *= 2 - 0x9e3779b1*inverse
	}
	return uint64(fragment * inverse)
}

// The values from which a program chooses.
var (
	testWaitSeconds      = []uint8{0, 1, 1, 2, 3, 255}
	testLeaseSeconds     = []uint8{1, 1, 2, 3, 5, 250}
	testExtensionSeconds = []uint32{1, 2, 3, 250, 300, 100_000}
	testQueueLimits      = []int{1, 2, 3, 4, 8, 10}
	testServerLimits     = []int{1, 2, 3, 4, 8, 10, 20, 1000}
	testDurations        = []time.Duration{
		1, 99 * time.Microsecond, tick - 1, tick, tick + 1, time.Millisecond, time.Second / 2,
		time.Second - 1, time.Second, time.Second + 1, 3 * time.Second, 5 * time.Second, 20 * time.Second, time.Hour,
	}
)

// deployment says where a rig's shards run. In a cluster they keep a journal.
type deployment bool

const (
	singleNode deployment = false
	inCluster  deployment = true
)

// newRunner returns a runner without a shard. The caller must call boot.
func newRunner(f failer, program []byte) *runner {
	return &runner{
		failer: f, program: program, now: start, checkEvery: 1,
		generations: map[Session]uint16{}, ownerOf: map[uint64]uint64{},
	}
}

// boot creates an empty shard and its model.
func (r *runner) boot(l limits, maxHold time.Duration, d deployment) {
	cfg := l.config()
	cfg.Loops = testLoops
	cfg.MaxHold = maxHold
	cfg.Journal = d == inCluster
	r.shard = New(cfg, r.now)
	r.model = &model{failer: r, limits: l, maxHold: maxHold, journal: cfg.Journal, keys: map[string]*modelKey{}}
}

// runProgram executes a program, and then lets time pass until the shard is empty.
func runProgram(f failer, program []byte, d deployment) {
	f.Helper()
	r := newRunner(f, program)
	l := limits{queue: choose(r, testQueueLimits), keys: choose(r, testServerLimits), waiters: choose(r, testServerLimits)}
	r.boot(l, time.Hour, d)
	if r.next(8) == 7 { // tokens are about to run out
		r.model.lastToken = maxToken - uint64(r.next(16))
		r.shard.budgets.Tokens = NewTokens(r.model.lastToken)
	}
	if d == inCluster {
		r.log = newClusterLog(r.model.lastToken)
	} else if r.next(4) == 3 {
		r.pause(choose(r, testDurations))
	}
	for r.used < len(r.program) {
		r.step()
	}
	r.drain()
}

// next uses the program's next byte to choose a number below n. After the program's end it returns 0.
func (r *runner) next(n int) int {
	if r.used == len(r.program) {
		return 0
	}
	b := r.program[r.used]
	r.used++
	return int(b) % n
}

func choose[T any](r *runner, values []T) T { return values[r.next(len(values))] }

func (r *runner) chooseSession() Session {
	slot := r.next(testSlots)
	loop := r.next(testLoops)
	return r.sessionAt(uint16(loop), uint32(slot))
}

// step chooses one command and executes it. The more values of n a case covers, the more frequent its command.
func (r *runner) step() {
	r.Helper()
	choices := 17
	if r.log != nil {
		choices = 20
	}
	switch n := r.next(choices); {
	case n < 6:
		k := choose(r, testKeys)
		r.acquire(k.key, k.hash, r.chooseSession(), choose(r, testWaitSeconds), choose(r, testLeaseSeconds))
	case n < 10:
		r.releaseOrExtend()
	case n < 11:
		r.disconnect(r.chooseSession())
	case n < 12:
		r.advance(r.now)
	case n < 13:
		r.jump(choose(r, testDurations))
	case n < 14:
		r.advance(r.now.Add(choose(r, testDurations)))
	case n < 15: // to when the shard asks to be woken, or 1 ns before
		if at := r.shard.Next(); at != lease.Never {
			early := time.Duration(r.next(2))
			r.advance(max(r.now, at.Add(-early)))
		}
	case n < 16: // to the deadline of a wait or a lease, or 1 ns before
		if at := r.chooseDeadline(); at != lease.Never {
			early := time.Duration(r.next(2))
			r.jump(max(0, at.Sub(r.now)-early))
		}
	case r.log == nil:
		r.resume()
	case n < 18:
		r.confirm(r.next(r.unconfirmed() + 1))
	case n < 19:
		r.confirm(r.unconfirmed())
	default:
		if r.next(4) == 0 {
			r.failOver()
		}
	}
}

// chooseDeadline returns one of the 8 earliest deadlines of waits and leases, or Never if there is none.
func (r *runner) chooseDeadline() lease.Instant {
	n := r.next(8)
	var deadlines []lease.Instant
	for _, k := range r.model.keys {
		deadlines = append(deadlines, k.expires)
		for _, w := range k.queue {
			deadlines = append(deadlines, w.deadline)
		}
	}
	if len(deadlines) == 0 {
		return lease.Never
	}
	slices.Sort(deadlines)
	return deadlines[n%len(deadlines)]
}

// releaseOrExtend usually releases a key with the token of its latest holder, or with 0 if none is known.
func (r *runner) releaseOrExtend() {
	r.Helper()
	k := choose(r, testKeys)
	var token uint64
	if held := r.model.keys[k.key]; held != nil && held.lease != 0 {
		token = held.token
	}
	switch n := r.next(8); {
	case n == 6 && len(r.issued) > 0: // any token, probably a stale one or that of another key
		age := r.next(len(r.issued))
		r.release(k.key, k.hash, r.issued[len(r.issued)-1-age])
	case n == 7:
		r.extend(k.key, k.hash, token, choose(r, testExtensionSeconds))
	default:
		r.release(k.key, k.hash, token)
	}
}

// sessionAt returns the session that uses a slot of a loop now.
func (r *runner) sessionAt(loop uint16, slot uint32) Session {
	session := Session{Loop: loop, Slot: slot}
	session.Gen = r.generations[session]
	return session
}

// connectionOf returns the connection number that the runner gives to an owner's attempt.
func connectionOf(owner uint64) uint32 { return uint32(owner) + 1000 }

func (r *runner) acquire(key string, hash uint64, session Session, waitSeconds, leaseSeconds uint8) Outcome {
	r.Helper()
	r.lastOwner++
	a := Attempt{
		Key: []byte(key), Hash: hash, Owner: r.lastOwner, Session: session, Connection: connectionOf(r.lastOwner),
		Wait: time.Duration(waitSeconds) * time.Second, LeaseSeconds: leaseSeconds,
	}
	outcome, token := r.shard.Acquire(r.now, &a)
	r.tracef("acquire %.4s, owner %d, session %v, wait %d s, lease %d s: %v, token %d", key, a.Owner, session, waitSeconds, leaseSeconds, outcome, token)
	r.model.acquire(r.now, &a, outcome, token, r.takeEffects())
	clear(a.Key) // the shard must not retain the slice
	if outcome == Granted {
		r.rememberGrant(token, a.Owner)
	}
	r.check()
	return outcome
}

func (r *runner) rememberGrant(token, owner uint64) {
	r.ownerOf[token] = owner
	r.issued = append(r.issued, token)
}

func (r *runner) release(key string, hash, token uint64) bool {
	r.Helper()
	ok := r.shard.releaseKey(r.now, []byte(key), hash, token)
	r.tracef("release %.4s, token %d: %v", key, token, ok)
	r.model.release(r.now, key, token, ok, r.takeEffects())
	r.check()
	return ok
}

func (r *runner) extend(key string, hash, token uint64, seconds uint32) {
	r.Helper()
	ok := r.shard.extendKey(r.now, []byte(key), hash, token, seconds)
	r.tracef("extend %.4s, token %d, for %d s: %v", key, token, seconds, ok)
	r.model.extend(r.now, key, token, seconds, ok, r.takeEffects())
	r.check()
	if ok && r.log != nil {
		wantEqual(r, "the lease in the extension's record", r.log.decided.holds[key].Lease, lease.Seconds(seconds))
	}
}

// disconnect closes a session. The next session in its slot has the next generation.
func (r *runner) disconnect(session Session) {
	r.Helper()
	r.shard.RemoveWaiters(r.now, session)
	r.tracef("disconnect session %v", session)
	r.model.removeWaiters(r.now, session, r.takeEffects())
	r.generations[Session{Slot: session.Slot, Loop: session.Loop}]++
	r.check()
}

// jump lets time pass without a call of Advance, so the next command must catch up.
func (r *runner) jump(d time.Duration) {
	r.now = r.now.Add(d)
	r.tracef("jump by %v to %v", d, r.now.Sub(start))
}

func (r *runner) advance(to lease.Instant) {
	r.Helper()
	r.now = to
	r.shard.Advance(to)
	r.tracef("advance to %v", to.Sub(start))
	r.model.advance(r.now, r.takeEffects())
	r.check()
	if next := r.shard.Next(); next <= to {
		r.Fatalf("Next() is %v after an Advance to %v, want a later instant", next.Sub(start), to.Sub(start))
	}
}

// pause starts a pause in which no hold can be adopted.
func (r *runner) pause(d time.Duration) {
	r.model.pausedUntil = r.now.Add(d)
	r.shard.Pause(r.model.pausedUntil, 0)
	r.tracef("pause for %v", d)
}

// resume ends the pause, if there is one.
func (r *runner) resume() {
	r.Helper()
	if r.now < r.model.pausedUntil {
		r.shard.Resume(r.now)
		r.tracef("resume")
		r.model.resume(r.now, r.takeEffects())
		r.check()
	}
}

// drain lets every wait time out and every lease expire, and checks that the shard is then like a new one.
func (r *runner) drain() {
	r.Helper()
	const maxAdvances = 2000
	for advances := 0; ; advances++ {
		if r.log != nil { // even an empty shard awaits the confirmation of grants that were released early
			r.confirm(r.unconfirmed())
		}
		if r.shard.Next() == lease.Never {
			break
		}
		if advances > maxAdvances {
			r.Fatalf("the shard has %d keys after %d calls of Advance, want 0", r.shard.Keys(), advances)
		}
		r.advance(max(r.now, r.shard.Next()))
	}
	r.model.compareHoldTime(r.shard)
	checkEmpty(r, r.shard)
}

// takeEffects returns the effects of the last command, and clears the shard's events.
func (r *runner) takeEffects() effects {
	var events []keyedEvent
	for _, e := range r.shard.Events() {
		key := string(r.shard.EventKey(&e))
		events = append(events, keyedEvent{e, key})
		r.tracef("    event: %v %.4s, owner %d, session %v, token %d", e.Kind, key, e.Owner, e.Session, e.Token)
		if e.Kind == Granted {
			r.rememberGrant(e.Token, e.Owner)
			r.lastHandedOwner = e.Owner
		}
	}
	r.shard.ClearEvents()
	wantEqual(r, "the number of events after ClearEvents", len(r.shard.Events()), 0)
	wantEqual(r, "the size of the events' keys after ClearEvents", len(r.shard.arena), 0)
	return effects{events: events, activeKeys: r.shard.Keys()}
}

// check follows each command. It compares the shard with its records and with the model, and checks its invariants.
func (r *runner) check() {
	r.Helper()
	if r.log != nil {
		r.replayRecords()
	}
	r.commands++
	if r.commands%r.checkEvery == 0 {
		listSteps := 1 + r.commands%3
		r.model.compare(r.now, r.shard)
		r.model.compareList(r.now, r.shard, listSteps, r.ownerOf)
		checkState(r, r.shard)
	}
}

// traceLine describes a command or an event. It is formatted only after a failure, to save time.
type traceLine struct {
	format string
	args   []any
}

func (r *runner) tracef(format string, args ...any) {
	r.trace = append(r.trace, traceLine{format, args})
}

// Fatalf stops the test, and shows the program up to here and its last commands.
func (r *runner) Fatalf(format string, args ...any) {
	r.Helper()
	const shownLines = 40
	var trace strings.Builder
	for _, line := range r.trace[max(0, len(r.trace)-shownLines):] {
		fmt.Fprintf(&trace, line.format+"\n", line.args...)
	}
	r.failer.Fatalf("%s\nprogram: %q\nlast commands:\n%s", fmt.Sprintf(format, args...), r.program[:r.used], trace.String())
}
