//go:build linux && !plainlock

package guard

import (
	"os"
	"runtime"
	"syscall"
	"testing"
	"time"

	"ticketing.example/internal/base/signals"
	"ticketing.example/internal/test/need"
)

// The test is not parallel, because it signals its own process.
func TestASignalCountsOnceItIsSent(t *testing.T) {
	caught, stop := signals.Catch([]syscall.Signal{syscall.SIGTERM})
	defer stop()
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(0))
	for _, cpus := range []int{1, 2} {
		runtime.GOMAXPROCS(cpus)
		for try := range 200 {
			var r Report
			need.Require(t, syscall.Kill(os.Getpid(), syscall.SIGTERM))
			r.noteLateSignals(&Job{Keep: true}, caught)
			if r.StoppedBy != syscall.SIGTERM {
				time.Sleep(time.Second) // a signal that is still on its way would kill this process after stop
				t.Fatalf("try %d on %d CPUs: the job is stopped by signal %d, want %d", try, cpus, r.StoppedBy, syscall.SIGTERM)
			}
		}
	}
}
