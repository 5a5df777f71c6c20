package conform

import (
	"strings"
	"testing"
	"time"

	"ticketing.example/internal/test/servertest"
)

// TestRealServer takes a driver through the handshake, a timeout, an extension and a hand-over.
// make upgrade runs it with driver and server of different versions.
func TestRealServer(t *testing.T) {
	t.Parallel()
	l := worker{argv: driverArgs(t)}
	defer l.stopDriver()
	servertest.Conclusive(t, func() bool {
		s := servertest.Start(t, "MAX_HOLD=1h", "AUTH_SECRET=s3cret")
		extended := false
		o := l.try(Case{Core: true, run: func(r *run) {
			r.openWith(request{Addresses: []string{s.Client}, Secret: "s3cret"})
			r.lock("taken", acquireParams{wait: 30, lease: 250})
			r.acquireFor("taken", acquireParams{lease: 30}).want(notGranted)
			holder := r.acquireExtended("k", 3)
			holder.want(granted)
			waiter := r.acquire("k")
			time.Sleep(3500 * time.Millisecond)
			if extended = r.held(holder); extended {
				r.release(holder).want(released)
			}
			waiter.want(granted)
		}})
		if o.Err != nil {
			t.Fatalf("the driver's run against a real server has failed: %v\n%s", o.Err, strings.Join(o.Transcript, "\n"))
		}
		return extended
	})
}
