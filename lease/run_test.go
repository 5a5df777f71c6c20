package lease

import "slices"

// This file has the runner of the wheel's random tests, fuzzing and regressions. It runs a program on a real
// wheel and on a model, which is a plain list of timers, and checks that:
//
//   - Expire returns each timer once, never before its deadline, and in the order of ticks;
//   - Expire leaves no timer that is due;
//   - Next is never later than the first timer, and wakes the caller in vain only for a cascade;
//   - Len counts the pending timers, and an emptied wheel releases its memory.

// A program is a byte string that encodes operations on a wheel: each is one byte, followed by its arguments.
// Every byte string is a valid program. The files in testdata depend on this encoding.
type program []byte

// readByte consumes one byte. It returns 0 after the end of the program.
func (p *program) readByte() byte {
	if len(*p) == 0 {
		return 0
	}
	b := (*p)[0]
	*p = (*p)[1:]
	return b
}

func (p *program) readUint16() int {
	high := p.readByte()
	low := p.readByte()
	return int(high)<<8 | int(low)
}

// readSpan consumes a length of time in nanoseconds. Its magnitude ranges from less than a tick to days.
func (p *program) readSpan() Instant {
	mantissa := p.readUint16()
	exponent := p.readByte() % 33
	return Instant(mantissa) << exponent
}

// A model is the simplest implementation of a wheel: a list of the pending timers.
type model struct {
	timers      []modelTimer
	lastNow     Instant // lastNow is the latest time that was passed to Expire.
	expiredUpTo Instant // Expire has returned every timer that was due by expiredUpTo.
}

type modelTimer struct {
	id       Timer
	value    uint32
	deadline Instant
	due      Instant // due is when Expire must return the timer: the deadline rounded up to a tick, or overdue.
}

// overdue is the due time of a timer whose deadline had passed when it was added. It precedes all others.
const overdue Instant = 0

func (m *model) add(id Timer, deadline Instant, value uint32) {
	due := overdue
	if deadline > m.lastNow {
		const tick = Instant(Tick)
		due = (deadline + tick - 1) / tick * tick
	}
	m.timers = append(m.timers, modelTimer{id: id, value: value, deadline: deadline, due: due})
}

// firstDue returns the earliest due time, or Never if no timer is pending.
func (m *model) firstDue() Instant {
	first := Never
	for _, timer := range m.timers {
		first = min(first, timer.due)
	}
	return first
}

// How far ahead each level of the wheel reaches, in nanoseconds (see the package comment). A slot of one level
// covers as much time as the whole level below it.
const (
	level0Span = 1 << 28 // 0.27 s
	level1Span = 1 << 38 // 275 s
	level2Span = 1 << 44 // 4.9 h
)

// maxCascades returns how often a timer that is due in `ahead` may have to move to another slot.
func maxCascades(ahead Instant) int {
	// Deadlines are rounded, so a timer in the last 1/256 of a level's span may start on the next level.
	switch {
	case ahead < level0Span-level0Span/256:
		return 0
	case ahead < level1Span-level1Span/256:
		return 1
	}
	// A timer beyond level 2 is parked in that level's last slot, and moves again whenever that slot begins.
	const untilLastSlot = level2Span - level1Span
	return 2 + int(ahead/untilLastSlot)
}

// A tester is what testing.T and rapid.T have in common.
type tester interface {
	Helper()
	Fatalf(format string, args ...any)
}

// A runner applies a program to a wheel and to a model.
type runner struct {
	t         tester
	program   program // program is the part that has not run yet.
	now       Instant
	wheel     *Wheel
	model     model
	lastValue uint32 // Each timer gets a new value, which identifies it when it expires.

	idleWakeUps    int // idleWakeUps counts the wake-ups at Next at which no timer expired.
	maxIdleWakeUps int // maxIdleWakeUps is the sum of maxCascades over all added timers.
}

// runProgram runs p, and then lets the remaining timers expire.
func runProgram(t tester, p program) {
	t.Helper()
	now := 1 + p.readSpan()
	r := &runner{t: t, program: p, now: now, wheel: NewWheel(now), model: model{lastNow: now, expiredUpTo: now}}
	emptyCap := r.wheel.Cap()
	for len(r.program) > 0 {
		r.step()
		r.checkLenAndNext()
	}
	for len(r.model.timers) > 0 {
		r.sleepUntilNext()
	}
	r.checkLenAndNext()
	if got := r.wheel.Cap(); got != emptyCap {
		t.Fatalf("Cap of the emptied wheel is %d, want that of a new one, %d", got, emptyCap)
	}
}

// step runs the program's next operation.
func (r *runner) step() {
	switch r.program.readByte() % 8 {
	case 0, 1:
		r.add()
	case 2:
		r.cancel()
	case 3: // Time passes, and the caller uses Expire only if Next says that there is work.
		r.now += r.program.readSpan()
		if r.now >= r.wheel.Next() {
			r.expireAll()
		}
	case 4, 5:
		r.now += r.program.readSpan()
		r.expireAll()
	case 6, 7:
		r.sleepUntilNext()
	}
}

// add adds a timer with a deadline that the program chooses.
func (r *runner) add() {
	deadline := r.now + r.program.readSpan()
	switch r.program.readByte() % 4 {
	case 0: // in the past
		deadline = max(1, r.now-r.program.readSpan())
	case 1: // rounded down or up to the start of a tick
		tick := deadline/Instant(Tick) + Instant(r.program.readByte()%2)
		deadline = tick * Instant(Tick)
	}
	r.lastValue++
	id := r.wheel.Add(deadline, r.lastValue)
	if id == 0 {
		r.t.Fatalf("Add returned the ID 0, want a nonzero one")
	}
	for _, pending := range r.model.timers {
		if pending.id == id {
			r.t.Fatalf("Add returned the ID %d of a pending timer, want an unused one", id)
		}
	}
	r.maxIdleWakeUps += maxCascades(deadline - r.model.expiredUpTo)
	r.model.add(id, deadline, r.lastValue)
}

// cancel cancels a pending timer that the program chooses, if there is one.
func (r *runner) cancel() {
	r.wheel.Cancel(0) // must do nothing
	if len(r.model.timers) == 0 {
		return
	}
	i := r.program.readUint16() % len(r.model.timers)
	r.wheel.Cancel(r.model.timers[i].id)
	r.model.timers = slices.Delete(r.model.timers, i, i+1)
}

// sleepUntilNext does what the event loop does: it advances the time to Next, and expires what is due.
func (r *runner) sleepUntilNext() {
	next := r.wheel.Next()
	if next == Never {
		return
	}
	r.now = max(r.now, next)
	expired := r.expireAll()
	if expired == 0 {
		r.idleWakeUps++
	}
	if r.idleWakeUps > r.maxIdleWakeUps {
		r.t.Fatalf("%d wake-ups found no timer due, want at most %d, one per cascade", r.idleWakeUps, r.maxIdleWakeUps)
	}
}

// expireAll calls Expire until no timer is due, and returns how many expired. Between the calls, the program may
// add and cancel timers.
func (r *runner) expireAll() (expired int) {
	r.model.lastNow = r.now
	for {
		value, ok := r.wheel.Expire(r.now)
		if !ok {
			r.checkNothingIsDue()
			r.model.expiredUpTo = r.now
			return expired
		}
		expired++
		r.expireInModel(value)
		r.checkLenAndNext()
		switch r.program.readByte() % 8 {
		case 0:
			if len(r.program) > 0 { // a finished program reads as zeros, and would add overdue timers forever
				r.add()
			}
		case 1:
			r.cancel()
		}
	}
}

// expireInModel checks that Expire was right to return value, and removes that timer from the model.
func (r *runner) expireInModel(value uint32) {
	i := slices.IndexFunc(r.model.timers, func(timer modelTimer) bool { return timer.value == value })
	if i < 0 {
		r.t.Fatalf("Expire(%d) returned the value %d, want that of a pending timer", r.now, value)
	}
	timer := r.model.timers[i]
	if timer.deadline > r.now {
		r.t.Fatalf("Expire(%d) returned a timer before its deadline, %d", r.now, timer.deadline)
	}
	if timer.due > r.now {
		r.t.Fatalf("Expire(%d) returned a timer before the end of its tick, %d", r.now, timer.due)
	}
	if first := r.model.firstDue(); timer.due != first {
		r.t.Fatalf("Expire(%d) returned a timer that is due at %d, want the earliest, due at %d", r.now, timer.due, first)
	}
	r.model.timers = slices.Delete(r.model.timers, i, i+1)
	r.model.expiredUpTo = max(r.model.expiredUpTo, timer.due-Instant(Tick))
}

// checkNothingIsDue checks that Expire was right to return no timer.
func (r *runner) checkNothingIsDue() {
	if first := r.model.firstDue(); first <= r.now {
		r.t.Fatalf("Expire(%d) returned no timer, want the one that is due at %d", r.now, first)
	}
	if next := r.wheel.Next(); next <= r.now {
		r.t.Fatalf("Next is %d after Expire(%d) returned no timer, want a later time", next, r.now)
	}
}

// checkLenAndNext compares the wheel's Len and Next with the model. Next may be early, because of a cascade.
func (r *runner) checkLenAndNext() {
	pending := len(r.model.timers)
	if got := r.wheel.Len(); got != pending {
		r.t.Fatalf("Len is %d, want %d", got, pending)
	}
	next, first := r.wheel.Next(), r.model.firstDue()
	switch {
	case pending == 0 && next != Never:
		r.t.Fatalf("Next of an empty wheel is %d, want Never", next)
	case pending > 0 && next == Never:
		r.t.Fatalf("Next is Never with %d timers pending, want a time", pending)
	case first == overdue && next > r.model.lastNow:
		r.t.Fatalf("Next is %d while a timer is overdue, want at most the last Expire's time, %d", next, r.model.lastNow)
	case first != overdue && next > first:
		r.t.Fatalf("Next is %d, want at most the first timer's due time, %d", next, first)
	}
}
