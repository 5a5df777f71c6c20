// Package procs sizes GOMAXPROCS for a process whose work is done by event loops:
// few processors while only loops work, and more while something else does.
//
// Each thread of the loops has one processor. A thread that finds nothing ready yields before
// it sleeps, and the Go scheduler takes every yield for a reason to wake a further thread
// if there is a processor without one. That thread, which finds nothing to do, is a tenth
// to a third of the whole server's CPU.
//
// A node of a cluster has one for the goroutine that drives it, and a spare one. Without an
// idle processor, the monitor of the scheduler takes the processor of each thread that sleeps for
// 20 µs in a system call. That costs each fdatasync several switches between threads.
//
// Everything that is not a loop (accepting, HTTP, handshakes) would wait for a loop to
// sleep, so it announces itself and gets processors of its own for as long as it works. Until it
// has, Go notices input for it only every 10 ms. So the HTTP API leaves a spare processor behind.
//
// The package never looks at what the process does; loop and admin tell it.
package procs

import (
	"os"
	"runtime"
	"sync"
	"time"
)

// lowerDelay is how long after the last work the spare processors are kept: each
// change stops the world for some tens of microseconds.
const lowerDelay = 200 * time.Millisecond

// Governor decides how many processors there are. A nil Governor leaves the
// number alone. Its methods may be called from any goroutine but an event loop's.
type Governor struct {
	capped bool // many is the operator's
	spare  int

	mu         sync.Mutex
	threads    int // of loops and writers
	maxProcs   int // GOMAXPROCS while more than the loops are at work
	active     int // callers between Enter and Leave
	raised     bool
	lowerTimer *time.Timer
	spareUntil time.Time // until then there is a spare processor in any case
}

// New returns a Governor for a process with that many threads of event loops, and of goroutines
// that wait for a disk. An operator's GOMAXPROCS is the most it uses. It starts with
// the spare processors there: the process that starts up is at work.
func New(loops, writers int) *Governor {
	g := &Governor{maxProcs: runtime.GOMAXPROCS(0), raised: true, spare: min(writers, 1), capped: os.Getenv("GOMAXPROCS") != ""}
	g.AddThreads(loops + writers)
	g.lowerTimer = time.AfterFunc(lowerDelay, g.lowerIfIdle)
	return g
}

// AddThreads says that event loops run on so many more threads from now on, or fewer.
func (g *Governor) AddThreads(n int) {
	if g == nil {
		return
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	g.threads += n
	if !g.capped {
		g.maxProcs = max(g.maxProcs, g.threads+1)
	}
	g.apply()
}

// apply sets the number. The caller holds mu.
func (g *Governor) apply() {
	switch {
	case g.raised:
		runtime.GOMAXPROCS(g.maxProcs)
	case time.Now().Before(g.spareUntil):
		runtime.GOMAXPROCS(min(g.threads+1, g.maxProcs))
		g.lowerTimer.Reset(time.Until(g.spareUntil))
	default:
		runtime.GOMAXPROCS(min(g.threads+g.spare, g.maxProcs))
	}
}

// Enter announces work that is not a loop's. Leave must follow.
func (g *Governor) Enter() {
	if g == nil {
		return
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	g.active++
	if !g.raised {
		g.raised = true
		runtime.GOMAXPROCS(g.maxProcs)
	}
}

// Leave ends what Enter began.
func (g *Governor) Leave() { g.LeaveSpare(0) }

// LeaveSpare is Leave for work that may come again: one spare processor stays for so long.
func (g *Governor) LeaveSpare(d time.Duration) {
	if g == nil {
		return
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	if d > 0 {
		g.spareUntil = time.Now().Add(d)
	}
	g.active--
	if g.active == 0 {
		g.lowerTimer.Reset(lowerDelay)
	}
}

// Close leaves the process with the processors it would have without a Governor.
func (g *Governor) Close() {
	g.Enter() // for good
}

func (g *Governor) lowerIfIdle() {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.active == 0 {
		g.raised = false
		g.apply()
	}
}
