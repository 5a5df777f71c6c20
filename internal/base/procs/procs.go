// Package procs adjusts GOMAXPROCS for a process whose work is done by event loops: low while only the loops
// work, and higher while other goroutines do. A "processor" is a P of the Go scheduler.
//
// Normally there is exactly one processor per event loop thread. An idle loop yields before it sleeps, and on
// every yield the scheduler wakes another thread if a processor is idle. That thread finds no work, but costs
// a tenth to a third of the server's CPU time.
//
// A cluster member has one more processor for the goroutine that drives it and waits for the disk, and a
// spare one. Without an idle processor, the runtime's sysmon takes the processor from any thread that blocks
// in a system call for 20 µs, which costs each fdatasync several thread switches.
//
// Other work (accepting, HTTP, handshakes) would have to wait until a loop sleeps. So it calls Enter, which
// raises GOMAXPROCS until the work is done. Without an idle processor, Go may take 10 ms to notice the network
// input that starts such work, so the HTTP API keeps a spare processor between requests (LeaveSpare).
//
// gc.go trades memory for CPU during a burst of such work, and quota.go reads the CPU quota.
//
// The package measures no load: its callers say when they work.
package procs

import (
	"os"
	"runtime"
	"sync"
	"time"
)

// lowerDelay is how long GOMAXPROCS stays raised after the last Leave. Each change stops the world for some
// tens of microseconds.
const lowerDelay = 200 * time.Millisecond

// Governor sets GOMAXPROCS. A nil Governor does nothing. Its methods may be called from any goroutine except
// an event loop's.
type Governor struct {
	capped bool // the operator has set GOMAXPROCS, so maxProcs must not grow
	spare  int  // idle processors that are always kept: 1 if there are disk writers

	mu         sync.Mutex
	threads    int // event loop threads plus disk writers
	workers    int // processors beyond those of threads while raised; see ReserveWorkers
	maxProcs   int // GOMAXPROCS while raised
	active     int // callers between Enter and Leave
	raised     bool
	lowerTimer *time.Timer
	spareUntil time.Time // at least one spare processor is kept until then
}

// New returns a Governor for the given numbers of event loop threads and of goroutines that write to disk. It
// never exceeds a GOMAXPROCS that the operator has set. GOMAXPROCS starts raised, for the startup work.
func New(loops, writers int) *Governor {
	g := &Governor{maxProcs: runtime.GOMAXPROCS(0), workers: 1, raised: true, spare: min(writers, 1), capped: os.Getenv("GOMAXPROCS") != ""}
	g.AddThreads(loops + writers)
	g.lowerTimer = time.AfterFunc(lowerDelay, g.lowerIfIdle)
	return g
}

// AddThreads changes the number of event loop threads by n, which may be negative.
func (g *Governor) AddThreads(n int) {
	if g == nil {
		return
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	g.threads += n
	if !g.capped {
		g.maxProcs = max(g.maxProcs, g.threads+g.workers)
	}
	g.apply()
}

// ReserveWorkers lets n goroutines compute between Enter and Leave while each event loop thread and disk writer keeps its
// processor. The kernel then shares the CPUs among them, and runs a loop as soon as it wakes. Without a processor of its
// own, the loop would wait in Go's run queue. ReserveWorkers reports false, and does nothing, if GOMAXPROCS must not grow.
func (g *Governor) ReserveWorkers(n int) bool {
	if g == nil || g.capped {
		return false
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	g.workers = max(g.workers, n+n/3) // a collection takes a quarter of all processors, and must leave the loops one
	g.maxProcs = max(g.maxProcs, g.threads+g.workers)
	g.apply()
	return true
}

// apply sets GOMAXPROCS for the current state. The caller holds mu.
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

// Enter raises GOMAXPROCS for work outside the event loops. Leave must follow.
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

// Leave marks the work of one Enter as done.
func (g *Governor) Leave() { g.LeaveSpare(0) }

// LeaveSpare is Leave for work that may recur: it keeps one spare processor for d.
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

// Close raises GOMAXPROCS permanently.
func (g *Governor) Close() {
	g.Enter() // without a Leave
}

func (g *Governor) lowerIfIdle() {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.active == 0 {
		g.raised = false
		g.apply()
	}
}
