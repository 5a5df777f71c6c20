// Package lease provides the server's monotonic time, [Instant], and a hierarchical timing wheel, [Wheel].
// Citations such as §2 refer to docs/reference/protocol.md.
//
// Despite its name, the package holds no leases: they are in package shard, which expires them with a heap. Wheels
// have the timeouts of waits (package shard) and of sessions (package loop).
//
// The package never reads a clock: the caller passes the time in, and sleeps until [Wheel.Next]. It starts no
// goroutine and takes no lock; a wheel belongs to one goroutine. A timer carries only a number chosen by the caller.
//
// # The timing wheel
//
// A timer that is due soon is in the level 0 slot of its tick. A later timer is in a slot that covers a range
// of ticks:
//
//	level 0   1024 slots of one tick (2^18 ns, 0.26 ms)      the next 0.27 s
//	level 1   1024 slots of 1024 ticks (0.27 s)              the next 275 s
//	level 2     64 slots of 1024 × 1024 ticks (275 s)        the next 4.9 h
//
// When such a range begins, its timers cascade to the lower levels. Most waits last at most 255 s (§2), so a
// timer usually moves at most once, together with the other timers of its 0.27 s. A timer beyond 4.9 hours is
// parked in the last slot of level 2, and rescheduled from there.
//
// A bitmap of the non-empty slots finds the next timer in a few steps. So catching up after an idle hour costs
// time in proportion to the timers, not to the elapsed ticks.
package lease
