package bench

import (
	"sync"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"ticketing.example/internal/base/timeconv"
)

// TLS runs outside the threads that CPU.Generator counts.
func TestCPUWithARemoteServer(t *testing.T) {
	r := &Result{Counts: Counts{Granted: 1e6}, CPU: CPU{Generator: 1, Process: 4}}
	if got, want := r.cpuText(), "CPU per request: generator 4.000 µs"; got != want {
		t.Errorf("the CPU is shown as %q, want %q", got, want)
	}
}

// The CPU time before the measurement does not count, nor does a worker that never measured.
func TestCPUOfTheMeasurement(t *testing.T) {
	const s = time.Second
	got := cpuOf([]*worker{
		{cpuFrom: cpuTimes{thread: 1 * s, process: 11 * s}, cpuTo: cpuTimes{thread: 3 * s, process: 18 * s}},
		{cpuFrom: cpuTimes{thread: 2 * s, process: 10 * s}, cpuTo: cpuTimes{thread: 5 * s, process: 17 * s}},
		{},
	})
	if want := (CPU{Generator: 5, Process: 8}); got != want {
		t.Errorf("the CPU time is %+v, want %+v", got, want)
	}
}

// The process's CPU time runs until the last thread has finished.
func TestCPUAfterTheFirstThread(t *testing.T) {
	const burn = 200 * time.Millisecond
	finished := make(chan struct{})
	firstIsDone := sync.OnceFunc(func() { close(finished) })
	var slow sync.WaitGroup
	defer slow.Wait()
	server := newLiar(t, func(l *liar) {
		l.release = func(l *liar, c *liarConn, token uint64, key string) bool {
			if c.id == 0 {
				firstIsDone()
				return false
			}
			slow.Go(func() {
				<-finished
				for end := cpuTime(unix.RUSAGE_SELF) + burn; cpuTime(unix.RUSAGE_SELF) < end; {
				}
				l.mu.Lock()
				defer l.mu.Unlock()
				l.keepRelease(c, token, key)
			})
			return true
		}
	})
	cfg := small(server.addr)
	cfg.Connections, cfg.Pipeline, cfg.Ops, cfg.Keys = 2, 1, 2, MaxKeys/4
	result := mustRun(t.Context(), t, cfg)
	if got := timeconv.FromSeconds(result.CPU.Process); got < burn {
		t.Errorf("the process's CPU time is %v, want at least %v", got, burn)
	}
}
