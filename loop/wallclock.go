package loop

import (
	"context"
	"time"

	"ticketing.example/lease"
)

// Locks use only the monotonic clock. The times that operators see are derived from it and Server.wallStart,
// so they cost no clock read. When the wall clock is stepped, wallStart moves with it.

const (
	wallCheckInterval = time.Second
	minWallStep       = 100 * time.Millisecond // a smaller difference is taken for noise
)

// wallTime converts an instant to wall-clock time, and 0 to the zero time. The result keeps its monotonic reading.
func (srv *Server) wallTime(t lease.Instant) time.Time {
	if t == 0 {
		return time.Time{}
	}
	return srv.wallStart.Load().Add(time.Duration(t - firstInstant))
}

// followWallClock maintains wallStart until ctx is done.
func (srv *Server) followWallClock(ctx context.Context) {
	for tick := time.Tick(wallCheckInterval); ; {
		select {
		case <-ctx.Done():
			return
		case <-tick:
		}
		now := time.Now()
		// Sub uses the monotonic clock, so this is the start as the wall clock would show it now.
		start := now.Add(-now.Sub(srv.start))
		if step := start.Round(0).Sub(*srv.wallStart.Load()); step.Abs() >= minWallStep { // Round drops the monotonic reading
			srv.wallStart.Store(new(start))
		}
	}
}
