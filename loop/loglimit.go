package loop

import (
	"context"
	"log/slog"

	"ticketing.example/internal/base/loglimit"
)

// logLimited logs an event unless kind's rate limit suppresses it.
func (srv *Server) logLimited(kind *loglimit.Limit, level slog.Level, text string, args ...any) {
	if times, ok := kind.AllowAt(int64(srv.clock()), logInterval); ok {
		srv.log.Log(context.Background(), level, text, append(args, "times", times)...)
	}
}
