package loop

import (
	"time"

	"ticketing.example/internal/replica"
	"ticketing.example/lease"
)

// A single node's tokens must exceed those of its last run, or an old token could release a lock or pass a fence. With a
// state directory, the disk reserves them ahead (persister.go). Without one, the next start has only the token clock, so no
// token may leave before that clock has reached it.

// tokenClock is the token clock of a run. It counts monotonic time from the start, so a step of the system clock stalls nothing.
type tokenClock struct {
	binds   bool   // no token may be ahead of the clock
	atStart uint64 // its reading no later than firstInstant
}

// reaches returns when the clock shows a token.
func (c *tokenClock) reaches(token uint64) lease.Instant {
	return firstInstant.Add(time.Duration(token-c.atStart) * replica.TokenInterval)
}

// startTokens sets the token counter to FIRST_TOKEN or the clock, but no lower than stored. It returns the counter.
func (srv *Server) startTokens(stored uint64) uint64 {
	clock := replica.ClockTokens(time.Now())
	counter := clock
	if srv.cfg.FirstToken != 0 {
		counter = srv.cfg.FirstToken - 1 // the counter holds the last token issued
	}
	counter = max(counter, stored)
	srv.budgets.Tokens.Reset(counter)
	storesNothing := srv.persister == nil && srv.cfg.Replica == nil
	srv.tokenClock = tokenClock{binds: storesNothing && srv.cfg.FirstToken == 0, atStart: clock}
	if srv.persister != nil && counter > clock {
		srv.log.Info("the tokens are ahead of the clock: if STATE_DIR is lost, the next start needs FIRST_TOKEN; " +
			"see docs/operating/restart.md#a-lost-directory")
	}
	return counter
}

// paceTokens runs before replies are written. It keeps the tokens within what the next start can know of.
func (l *loop) paceTokens() {
	switch srv := l.srv; {
	case srv.persister != nil:
		srv.persister.maybeReserve(srv.budgets.Tokens.Last())
	case srv.tokenClock.binds:
		// The counter falls behind the clock whenever the server is idle. So only millions of tokens per second since the
		// start can get ahead, and by no more than one turn has drawn.
		if due := srv.tokenClock.reaches(srv.budgets.Tokens.Last()); due > l.now {
			time.Sleep(due.Sub(srv.clock()))
		}
	}
}
