package loop

import (
	"context"
	"log/slog"
	"sync/atomic"

	"ticketing.example/lease"
)

// logLimit rate-limits the log to one line per second about one kind of event, so that neither many loops nor
// many clients flood it. It is safe for concurrent use.
type logLimit struct {
	next    atomic.Int64  // the lease.Instant from which the next line may be written
	skipped atomic.Uint64 // events suppressed since the last line
}

// allow reports whether an event gets a line, and how many events the line is for.
func (k *logLimit) allow(now lease.Instant) (times uint64, ok bool) {
	next := k.next.Load()
	if int64(now) < next || !k.next.CompareAndSwap(next, int64(now)+int64(logInterval)) {
		k.skipped.Add(1)
		return 0, false
	}
	return k.skipped.Swap(0) + 1, true
}

// logLimited logs an event unless kind's rate limit suppresses it.
func (srv *Server) logLimited(kind *logLimit, level slog.Level, text string, args ...any) {
	if times, ok := kind.allow(srv.clock()); ok {
		srv.log.Log(context.Background(), level, text, append(args, "times", times)...)
	}
}
