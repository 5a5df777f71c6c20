//go:build !linux

package client

import "time"

var started = time.Now()

// suspendedTime estimates how long this machine has been suspended since the program started, from how far the
// wall clock is ahead of the monotonic clock. Setting the wall clock forward makes tickets expire early, never
// late.
var suspendedTime = func() time.Duration {
	now := time.Now()
	return now.Round(0).Sub(started.Round(0)) - now.Sub(started)
}
