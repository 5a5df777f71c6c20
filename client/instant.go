package client

import (
	"math"
	"time"
)

// instant is a time on the client's own clock: nanoseconds since the client was
// made. It is never negative, the wall clock does not move it, and it goes on
// while the machine is suspended, which the monotonic clock of Go need not.
type instant int64

// never is later than every instant in use.
const never instant = math.MaxInt64

func (t instant) add(d time.Duration) instant { return t + instant(d) }

func (t instant) sub(u instant) time.Duration { return time.Duration(t - u) }

// now reads the clock. A suspension counts from the next notice of it; until then
// the clock is slow, so that a lease which begins now seems to end early.
func (c *Client) now() instant {
	return instant(time.Since(c.startTime)).add(time.Duration(c.suspended.Load()))
}

// readNow is now for the reader, once for all that a Read brought. It costs little
// more than now, and notices a suspension: the wall clock has jumped then.
func (c *Client) readNow() instant {
	now := time.Now()
	ahead := now.Round(0).Sub(c.startTime.Round(0)) - now.Sub(c.startTime) // the wall clock, of the monotonic one
	if d := ahead - time.Duration(c.wallAhead.Load()); d >= suspensionMin || d <= -suspensionMin {
		c.wallAhead.Store(int64(ahead))
		c.noticeSuspension()
	}
	return instant(now.Sub(c.startTime)).add(time.Duration(c.suspended.Load()))
}

// exactNow is now with every suspension noticed.
func (c *Client) exactNow() instant {
	c.noticeSuspension()
	return c.now()
}

// noticeSuspension finds out for how long the machine has been suspended since it was
// last looked at. Less than suspensionMin is the clocks' own inaccuracy. Some systems only have
// the wall clock for this. If it is set back, the client's clock stays as it is.
func (c *Client) noticeSuspension() {
	if c.newSuspension().Abs() < suspensionMin {
		return
	}
	c.suspensionMu.Lock()
	defer c.suspensionMu.Unlock()
	d := c.newSuspension()
	c.suspended.Add(int64(max(0, d)))
	c.suspensionSeen.Add(int64(d))
}

func (c *Client) newSuspension() time.Duration {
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
