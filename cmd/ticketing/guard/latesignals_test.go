//go:build linux && !plainlock

package guard

import (
	"os"
	"syscall"
	"testing"

	"ticketing.example/internal/base/signals"
	"ticketing.example/internal/test/need"
)

// The test is not parallel, because it signals its own process.
func TestASignalCountsOnceItIsSent(t *testing.T) {
	caught, stop := signals.Catch([]syscall.Signal{syscall.SIGTERM})
	defer stop()
	for try := range 50 {
		var r Report
		need.Require(t, syscall.Kill(os.Getpid(), syscall.SIGTERM))
		r.noteLateSignals(&Job{Keep: true}, caught)
		if r.StoppedBy != syscall.SIGTERM {
			t.Fatalf("try %d: the job is stopped by signal %d, want %d", try, r.StoppedBy, syscall.SIGTERM)
		}
	}
}
