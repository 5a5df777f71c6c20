package client

import (
	"syscall"
	"time"
	"unsafe"
)

// Clocks of clock_gettime(2), which the standard library does not name.
const (
	clockMonotonic = 1
	clockBootTime  = 7
)

// suspendedTime returns how long this machine has been suspended since boot: CLOCK_BOOTTIME includes that time,
// and CLOCK_MONOTONIC does not. It is a variable so that tests can replace it.
var suspendedTime = func() time.Duration {
	for {
		before := readClock(clockMonotonic)
		withSuspension := readClock(clockBootTime)
		if after := readClock(clockMonotonic); after-before < time.Millisecond {
			return withSuspension - after
		}
		// The thread was descheduled between the readings, which makes their difference inaccurate.
	}
}

func readClock(id uintptr) time.Duration {
	var now syscall.Timespec
	// The call cannot fail: every Linux that Go runs on has these clocks.
	syscall.RawSyscall(syscall.SYS_CLOCK_GETTIME, id, uintptr(unsafe.Pointer(&now)), 0)
	return time.Duration(now.Nano())
}
