package bench

import (
	"math/rand/v2"
	"runtime"
	"time"

	"golang.org/x/sys/unix"

	"ticketing.example/bench/engine"
	"ticketing.example/internal/queue"
)

// phase is where the run of a thread is.
//
//	warming ──the warm-up is over──▶ measuring ──Duration, Ops, or told to stop──▶ draining ──▶ done
//
// In the drain no attempt begins and held grants are released. It ends when
// nothing is under way, or when what still is has been patiently waited for.
type phase uint8

const (
	warming phase = iota
	measuring
	draining
)

// worker is one thread of the generator with its share of the connections.
type worker struct {
	run     *run
	cfg     *Config
	verify  *verifier
	names   *keyNames
	sampler *keySampler
	random  rand.PCG
	index   int
	engine  *engine.Engine
	conns   []*conn

	wait, lease uint8
	hold        int64
	rate        float64

	phase            phase
	now              int64
	start            int64 // of measuring
	stop             int64 // of measuring; 0: not yet known
	drainDeadline    int64 // when the drain ends whatever is open
	nextOverdueCheck int64 // when the drain asks next whether all that is open is overdue
	opsLeft          int64 // attempts that may still begin as measured ones; only with Config.Ops
	inFlight         int   // attempts under way
	measuredInFlight int64 // of these, measured
	openConns        int   // connections
	tokenFloor       uint64
	sched            schedule
	idleSlots        queue.Queue[idleSlot] // idle slots of the open loop
	holds            queue.Queue[heldGrant]

	grants       []grant // of this round
	keyText      []byte
	replies      []reply // of one connection, that are looked at together
	prefetchSink int64   // of no meaning: what was read ahead

	tally         *tally
	nextTick      int64
	indeterminate int64         // requests whose connection ended before their answer
	unanswered    int64         // requests that the run's end left without an answer, and that are not lost
	unsent        int64         // attempts of the open loop that were due and did not begin
	cpuStart, cpu time.Duration // of this thread, while measuring
	processCPU    time.Duration // of the whole process, in that time
}

// free is an idle slot, held a grant that is held.
type (
	idleSlot struct {
		conn *conn
		slot uint16
	}
	heldGrant struct {
		releaseAt int64
		conn      *conn
		slot      uint16
		token     uint64
	}
)

// pollInterval is how long a thread sleeps at most: it looks for the end of the run.
const pollInterval = 50 * time.Millisecond

func (w *worker) clock() int64 { return w.run.clock() }

// work drives the connections until the run is over.
func (w *worker) work() {
	runtime.LockOSThread() // so that its CPU time can be told
	defer runtime.UnlockOSThread()
	w.now = w.clock()
	w.advance()
	w.startSlots()
	for w.advance() {
		w.beginDue()
		w.releaseDue()
		w.flush()
		if err := w.engine.Wait(w.waitTimeout()); err != nil {
			w.run.fail(err)
			return
		}
		w.now = w.clock()
		if global := w.run.tokenFloor.Load(); global > w.tokenFloor {
			w.tokenFloor = global
		}
		w.engine.Read()
	}
	w.flush()
	w.finish()
}

// startSlots starts every slot: at once in the closed loop.
func (w *worker) startSlots() {
	for i := range w.cfg.Pipeline { // a slot of each connection, then the next of each
		for _, c := range w.conns {
			if w.rate > 0 {
				w.idleSlots.Push(idleSlot{c, uint16(i)})
			} else if w.mayBegin(0) {
				c.acquire(uint16(i), 0)
			}
		}
	}
}

// flush ends a round: what was granted in it is compared with what other threads
// were granted, and what follows from it is written.
func (w *worker) flush() {
	if len(w.grants) > 0 {
		w.verify.checkRepeats(w.grants)
		w.grants = w.grants[:0]
		w.run.raiseTokenFloor(w.tokenFloor)
	}
	w.engine.Flush()
}

// advance moves on to the next phase when its time has come, and reports whether
// there is more to do.
func (w *worker) advance() bool {
	for w.now >= w.nextTick && w.phase != draining {
		w.tick()
	}
	if w.phase == warming && w.now >= w.start {
		w.phase = measuring
		w.cpuStart, w.processCPU = threadCPU(), -cpuTime(unix.RUSAGE_SELF)
	}
	if w.phase != draining && (w.run.stopping.Load() || w.openConns == 0 ||
		w.phase == measuring && (w.stop != 0 && w.now >= w.stop || w.opsDone())) {
		w.beginDrain()
	}
	return w.phase != draining || w.inFlight > 0 && w.now < w.drainDeadline && !w.allOverdue()
}

// opsDone reports whether all attempts of a run by Ops are answered, or nothing
// is left that could be.
func (w *worker) opsDone() bool {
	switch {
	case w.cfg.Ops == 0:
		return false
	case w.opsLeft == 0 && w.measuredInFlight == 0:
		return true
	}
	mayBegin := w.opsLeft > 0 && w.rate > 0 && w.idleSlots.Len() > 0
	return w.inFlight > 0 && !mayBegin && w.allOverdue()
}

// beginDrain ends the measuring.
func (w *worker) beginDrain() {
	if w.phase == measuring {
		w.cpu = threadCPU() - w.cpuStart
		w.processCPU += cpuTime(unix.RUSAGE_SELF)
	}
	if w.stop == 0 || w.now < w.stop {
		w.stop = w.now
	}
	if w.rate > 0 && w.cfg.Ops == 0 {
		w.unsent = w.sched.missed(w.stop)
	}
	w.tally.last = true
	w.submitTally(w.stop)
	w.phase = draining
	w.drainDeadline = w.now + int64(w.cfg.Wait+w.cfg.Patience) + int64(pollInterval)
	if w.run.stopping.Load() {
		w.drainDeadline = min(w.drainDeadline, w.now+int64(cancelledDrainTimeout))
	}
	for w.holds.Len() > 0 {
		w.releaseHeld(w.holds.Pop())
	}
}

// mayBegin reports whether an attempt may begin now, and takes a measured one off the quota.
func (w *worker) mayBegin(due int64) bool {
	if w.phase == draining || w.run.stopping.Load() {
		return false
	}
	if w.cfg.Ops == 0 || !w.isMeasured(due) {
		return true
	}
	if w.opsLeft == 0 {
		return false
	}
	w.opsLeft--
	return true
}

// isMeasured reports whether an attempt that begins now is a measured one. due is 0 in the closed loop.
func (w *worker) isMeasured(due int64) bool {
	return w.phase == measuring && (due == 0 || due >= w.start)
}

// countIfMeasured is measures, and adds a measured attempt to pending.
func (w *worker) countIfMeasured(due int64) bool {
	if !w.isMeasured(due) {
		return false
	}
	w.measuredInFlight++
	return true
}

// beginDue begins what is due in the open loop, as long as there are idle slots.
func (w *worker) beginDue() {
	if w.rate == 0 {
		return
	}
	for w.idleSlots.Len() > 0 && w.sched.due() <= w.now {
		if w.idleSlots.At(0).conn.Closed() {
			w.idleSlots.Pop()
			continue
		}
		due := w.sched.due()
		if w.stop != 0 && due >= w.stop || !w.mayBegin(due) {
			return
		}
		f := w.idleSlots.Pop()
		w.sched.n++
		f.conn.acquire(f.slot, due)
	}
}

// releaseDue gives back what was held long enough.
func (w *worker) releaseDue() {
	for w.holds.Len() > 0 && w.holds.At(0).releaseAt <= w.now {
		h := w.holds.Pop()
		w.releaseHeld(h)
	}
}

func (w *worker) releaseHeld(h heldGrant) {
	s := &h.conn.slots[h.slot]
	if h.conn.Closed() || s.state != holding || s.token != h.token {
		return
	}
	w.keyText = w.names.appendKey(w.keyText[:0], s.key)
	h.conn.release(h.slot, w.releaseDueAt(min(h.releaseAt, w.now)), w.keyText)
}

// releaseDueAt is what the latency of a release counts from: in the open loop the
// instant from which it should have been sent.
func (w *worker) releaseDueAt(at int64) int64 {
	if w.rate > 0 {
		return at
	}
	return 0
}

// waitTimeout is how long to wait for replies, in ms; what must be more exact than
// that sets the timer.
func (w *worker) waitTimeout() int {
	exact := int64(0)
	if w.holds.Len() > 0 {
		exact = w.holds.At(0).releaseAt
	}
	if w.rate > 0 && w.idleSlots.Len() > 0 && w.phase != draining {
		if due := w.sched.due(); exact == 0 || due < exact {
			exact = due
		}
	}
	if exact != 0 {
		if err := w.engine.Alarm(exact, w.clock); err != nil {
			w.run.fail(err)
		}
	}
	until := w.now + int64(pollInterval)
	if w.phase != draining {
		until = min(until, w.nextTick)
	}
	return int((max(until-w.now, 0) + int64(time.Millisecond) - 1) / int64(time.Millisecond))
}

// threadCPU is the CPU time of the calling thread.
func threadCPU() time.Duration { return cpuTime(unix.RUSAGE_THREAD) }

func cpuTime(who int) time.Duration {
	var u unix.Rusage
	if err := unix.Getrusage(who, &u); err != nil {
		return 0
	}
	return time.Duration(u.Utime.Nano() + u.Stime.Nano())
}
