package lease

import (
	"math"
	"time"
)

// An Instant is a point on the monotonic clock of this process, in nanoseconds. It is unrelated to wall-clock
// time, and meaningless in another process. 0 is never a real instant, so a field may use it for "none".
type Instant int64

// Never comes after every instant.
const Never Instant = math.MaxInt64

// Add returns the instant d after t.
func (t Instant) Add(d time.Duration) Instant { return t + Instant(d) }

// Sub returns how much later t is than u.
func (t Instant) Sub(u Instant) time.Duration { return time.Duration(t - u) }

// Seconds converts a wait or a lease from the whole seconds of the wire format (§2).
func Seconds[N uint8 | uint32](n N) time.Duration { return time.Duration(n) * time.Second }
