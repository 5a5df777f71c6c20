package replica

import (
	"fmt"
	"time"
)

// The token clock gives each instant a token. A new single node or cluster starts its counter there, and so above that of
// an earlier one. Its values fit a double until 2096.

// tokenEpoch is a date before any Ticketing server ran.
var tokenEpoch = time.Date(2025, 1, 1, 0, 0, 0, 0, time.UTC)

// TokenInterval is the time in which the token clock advances by one.
const TokenInterval = 250 * time.Nanosecond

// ClockTokens reads the token clock.
func ClockTokens(now time.Time) uint64 { return uint64(max(0, now.Sub(tokenEpoch)) / TokenInterval) }

// CheckClock returns an error if the system clock is evidently not set.
func CheckClock(now time.Time) error {
	if now.Before(tokenEpoch.AddDate(1, 0, 0)) {
		return fmt.Errorf("the system clock says %s: set it, because the next token depends on it", now.Format(time.DateOnly))
	}
	return nil
}
