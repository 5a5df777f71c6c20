package loop

import (
	"testing"
	"time"

	"ticketing.example/internal/replica"
)

// Without a state directory a server begins at the token clock, and so above the tokens of the one before.
func TestTokensWithoutState(t *testing.T) {
	var last uint64
	for range 3 {
		t.Run("life", func(t *testing.T) {
			least := max(last, replica.ClockTokens(time.Now())) + 1
			srv := startServer(t, nil)
			p := dial(t, srv)
			if token := p.mustAcquire(0, 5, "a"); token < least || token > 1<<53 {
				t.Errorf("the first token is %d, want %d..2^53", token, least)
			}
			srv.budgets.Tokens.Reset(replica.ClockTokens(time.Now().Add(200 * time.Millisecond))) // as after a burst
			last = p.mustAcquire(0, 5, "b")
			if clock := replica.ClockTokens(time.Now()); last > clock {
				t.Errorf("the token %d has left, want none above the clock's %d", last, clock)
			}
		})
	}
}

func TestFirstTokenMayBeAheadOfTheClock(t *testing.T) {
	first := replica.ClockTokens(time.Now().Add(time.Hour))
	p := dial(t, startServer(t, func(c *Config) { c.FirstToken = first }))
	if token := p.mustAcquire(0, 5, "a"); token != first {
		t.Errorf("the first token is %d, want %d", token, first)
	}
}

func TestTokensAreReservedWhenHalfAreUsed(t *testing.T) {
	srv := startWithStateDir(t, newStateDir(t))
	p, tokens := dial(t, srv), srv.budgets.Tokens
	p.mustAcquire(0, 5, "a") // later grants of this lease need no write
	for _, key := range []string{"b", "c"} {
		tokens.Reset(tokens.Last() + tokenBlock/2)
		p.mustAcquire(0, 5, key)
		awaitTrue(t, "a new block is reserved", func() bool { return tokens.Left() > tokenBlock/2 })
	}
}
