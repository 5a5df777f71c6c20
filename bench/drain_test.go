package bench

import (
	"context"
	"io"
	"net"
	"testing"
	"time"
)

// A run that is cancelled after its measurement does not wait until the replies are overdue.
func TestCancelledInTheDrain(t *testing.T) {
	t.Parallel()
	listener, _ := listen(t, false)
	go greet(listener, func(conn net.Conn) { _, _ = io.Copy(io.Discard, conn) })
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	cfg := oneSlot(listener.Addr().String(), time.Second)
	cfg.Progress = func(p Progress) {
		if p.Elapsed >= p.Of {
			time.AfterFunc(200*time.Millisecond, cancel)
		}
	}
	result := mustRun(ctx, t, cfg)
	wantNoViolations(t, result)
	if result.Unanswered != 1 {
		t.Errorf("%d requests are unanswered, want 1", result.Unanswered)
	}
}
