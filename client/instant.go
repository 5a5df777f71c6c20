package client

import (
	"math"
	"time"
)

// instant is a time on the client's clock, in nanoseconds since the client was created. It is never negative,
// and changes of the wall clock do not move it. Unlike Go's monotonic clock, it includes the time that the
// machine was suspended, because leases keep running at the server meanwhile.
type instant int64

// never is later than every instant in use.
const never instant = math.MaxInt64

func (t instant) add(d time.Duration) instant { return t + instant(d) }

func (t instant) sub(u instant) time.Duration { return time.Duration(t - u) }

// now reads the clock cheaply. It includes a suspend only after noticeSuspension has run. Until then the clock
// is behind, which is safe for the start of a lease: the ticket expires early.
func (c *Client) now() instant {
	return instant(time.Since(c.startTime)).add(time.Duration(c.suspended.Load()))
}

// readNow is now, but checks for a suspend if the wall clock has jumped. It costs little more than now.
func (c *Client) readNow() instant {
	now := time.Now()
	ahead := now.Round(0).Sub(c.startTime.Round(0)) - now.Sub(c.startTime) // how far the wall clock is ahead of the monotonic clock
	if d := ahead - time.Duration(c.wallAhead.Load()); d >= suspensionMin || d <= -suspensionMin {
		c.wallAhead.Store(int64(ahead))
		c.noticeSuspension()
	}
	return instant(now.Sub(c.startTime)).add(time.Duration(c.suspended.Load()))
}

// exactNow is now, but always checks for a suspend, which may cost system calls.
func (c *Client) exactNow() instant {
	c.noticeSuspension()
	return c.now()
}

// noticeSuspension advances the clock by the time that the machine was suspended since the last check. Less
// than suspensionMin is measurement noise. Some systems measure with the wall clock; setting it back does not
// move the client's clock.
func (c *Client) noticeSuspension() {
	if c.uncountedSuspension().Abs() < suspensionMin {
		return
	}
	c.suspensionMu.Lock()
	defer c.suspensionMu.Unlock()
	d := c.uncountedSuspension()
	c.suspended.Add(int64(max(0, d)))
	c.suspensionSeen.Add(int64(d))
}

// uncountedSuspension returns the suspended time not yet counted.
func (c *Client) uncountedSuspension() time.Duration {
	return suspendedTime() - time.Duration(c.suspensionSeen.Load())
}

// time returns t as a time.Time that carries the monotonic reading.
func (c *Client) time(t instant) time.Time {
	return c.startTime.Add(time.Duration(t) - time.Duration(c.suspended.Load()))
}

// ceilSeconds rounds d, which is not negative, up to whole seconds.
func ceilSeconds(d time.Duration) int64 {
	n := int64(d / time.Second)
	if d%time.Second != 0 {
		n++
	}
	return n
}
