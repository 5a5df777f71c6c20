package procs

import (
	"runtime"
	"strconv"
	"sync"
	"testing"
	"time"
)

// These tests change the real GOMAXPROCS of the process, so none may run in parallel. A governor raises it at once
// (checkProcs), and lowers it from a timer (awaitProcs).

// setCPUs sets GOMAXPROCS for one test, as the runtime does on a machine with n CPUs.
func setCPUs(t *testing.T, n int) {
	t.Setenv("GOMAXPROCS", "")
	before := runtime.GOMAXPROCS(n)
	t.Cleanup(func() { runtime.GOMAXPROCS(before) })
}

// setOperatorLimit sets GOMAXPROCS for one test, as an operator does with the environment variable.
func setOperatorLimit(t *testing.T, n int) {
	setCPUs(t, n)
	t.Setenv("GOMAXPROCS", strconv.Itoa(n))
}

// threads holds the arguments of New.
type threads struct{ loops, writers int }

// startGovernor returns a governor that is closed after the test, so that its timer cannot disturb the next one.
func startGovernor(t *testing.T, n threads) *Governor {
	g := New(n.loops, n.writers)
	t.Cleanup(g.Close)
	return g
}

// startLowered starts a governor of one loop with this machine's CPUs, and waits until it has lowered GOMAXPROCS.
// raised is the value during other work: all CPUs, and at least one processor beside the loop's.
func startLowered(t *testing.T) (g *Governor, raised int) {
	t.Helper()
	cpus := runtime.GOMAXPROCS(0)
	setCPUs(t, cpus)
	g = startGovernor(t, threads{loops: 1})
	awaitProcs(t, "after the start", 1)
	return g, max(cpus, 2)
}

func checkProcs(t *testing.T, when string, want int) {
	t.Helper()
	if got := runtime.GOMAXPROCS(0); got != want {
		t.Errorf("%s: GOMAXPROCS is %d, want %d", when, got, want)
	}
}

func awaitProcs(t *testing.T, when string, want int) {
	t.Helper()
	const timeout = 20 * time.Second
	deadline := time.Now().Add(timeout)
	for runtime.GOMAXPROCS(0) != want {
		if time.Now().After(deadline) {
			t.Fatalf("%s: GOMAXPROCS is still %d after %v, want %d", when, runtime.GOMAXPROCS(0), timeout, want)
		}
		time.Sleep(time.Millisecond)
	}
}

func TestProcsAreRaisedFromFirstEnterToLastLeave(t *testing.T) {
	g, raised := startLowered(t)
	g.Enter()
	checkProcs(t, "after Enter", raised)

	g.Enter()
	g.Leave()
	g.lowerIfIdle() // as if an earlier timer fired now
	checkProcs(t, "after two Enters and one Leave", raised)

	g.Leave()
	awaitProcs(t, "after the last Leave", 1)

	g.Enter()
	checkProcs(t, "after another Enter", raised)
}

func TestProcsAreRaisedForEachConcurrentWorker(t *testing.T) {
	const workers, rounds = 8, 100
	g, raised := startLowered(t)
	var wg sync.WaitGroup
	for range workers {
		wg.Go(func() {
			for range rounds {
				g.Enter()
				checkProcs(t, "between Enter and Leave", raised)
				g.Leave()
			}
		})
	}
	wg.Wait()
}

func TestCloseRaisesProcsPermanently(t *testing.T) {
	g, raised := startLowered(t)
	g.Close()
	g.lowerIfIdle() // as if an earlier timer fired now
	checkProcs(t, "after Close", raised)
}

// A member of a cluster has a disk writer, and then always keeps one spare processor.
func TestDiskWriterGetsASpareProcessor(t *testing.T) {
	const cpus, loops, writers, spare = 8, 1, 1, 1
	setCPUs(t, cpus)
	g := startGovernor(t, threads{loops: loops, writers: writers})
	awaitProcs(t, "after the start", loops+writers+spare)
	g.Enter()
	awaitProcs(t, "after Enter", cpus)
}

// LeaveSpare keeps one spare processor for the time that its latest call states.
func TestSpareProcessorStaysForItsTime(t *testing.T) {
	const cpus, loops, addedLoops, spare = 8, 1, 1, 1
	setCPUs(t, cpus)
	g := startGovernor(t, threads{loops: loops})
	g.Enter()
	g.LeaveSpare(time.Hour)
	g.Enter()
	g.Leave()
	awaitProcs(t, "after LeaveSpare for an hour, and a plain Leave", loops+spare)

	g.AddThreads(addedLoops)
	awaitProcs(t, "after adding a loop within that hour", loops+addedLoops+spare)

	g.Enter()
	g.LeaveSpare(2 * lowerDelay) // outlasts the first lowering, so the governor must lower again
	awaitProcs(t, "after a short LeaveSpare has run out", loops+addedLoops)
}

func TestLoopsStayWithinTheOperatorsLimit(t *testing.T) {
	const limit, loops, addedLoops = 3, 1, 7
	setOperatorLimit(t, limit)
	g := startGovernor(t, threads{loops: loops})
	awaitProcs(t, "after the start", loops)
	g.AddThreads(addedLoops)
	awaitProcs(t, "with more loops than the limit", limit)
	g.AddThreads(-addedLoops)
	awaitProcs(t, "after removing the added loops", loops)
}

func TestSpareProcessorStaysWithinTheOperatorsLimit(t *testing.T) {
	const limit = 2
	setOperatorLimit(t, limit)
	g := startGovernor(t, threads{loops: limit})
	g.Enter()
	g.LeaveSpare(time.Hour)
	g.lowerIfIdle() // as if the timer fired now
	awaitProcs(t, "after LeaveSpare", limit)
}

// Reserved workers get processors in addition to those of the loops and the writer, even beyond the number of CPUs.
func TestReservedWorkersGetProcessorsOfTheirOwn(t *testing.T) {
	const cpus, loops, writers, spare = 4, 1, 1, 1
	const workers, forGarbageCollector, addedLoops = 4, 1, 1
	setCPUs(t, cpus)
	g := startGovernor(t, threads{loops: loops, writers: writers})
	if !g.ReserveWorkers(workers) {
		t.Errorf("ReserveWorkers(%d) = false, want true", workers)
	}
	awaitProcs(t, "before the workers start", loops+writers+spare)

	const raised = loops + writers + workers + forGarbageCollector
	g.Enter()
	awaitProcs(t, "after Enter", raised)
	g.AddThreads(addedLoops)
	awaitProcs(t, "after adding a loop", raised+addedLoops)
}
