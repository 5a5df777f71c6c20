//go:build linux && !plainlock

package guard

import (
	"os"

	"golang.org/x/sys/unix"
)

// armGroupKill has the kernel kill a process group if this process dies before it calls disarm. Pdeathsig does that
// only for CMD, which may be a mere wrapper such as timeout.
//
// This process keeps both ends of a pipe open. When it dies, the kernel closes one end, and notifies the owner of
// the other (fcntl(2), F_SETOWN): the group, with SIGKILL. The kernel refers to the group itself, so a reuse of its
// number is harmless. This is a last resort, so the job runs even if it cannot be armed.
func armGroupKill(group int) (disarm func()) {
	var ends [2]int
	if isRootWithoutKill() || unix.Pipe2(ends[:], unix.O_CLOEXEC) != nil {
		return func() {}
	}
	for _, end := range ends {
		_, ownerErr := unix.FcntlInt(uintptr(end), unix.F_SETOWN, -group)
		_, signalErr := unix.FcntlInt(uintptr(end), unix.F_SETSIG, int(unix.SIGKILL))
		if ownerErr == nil && signalErr == nil {
			unix.FcntlInt(uintptr(end), unix.F_SETFL, unix.O_ASYNC)
		}
	}
	return func() {
		for _, end := range ends {
			unix.FcntlInt(uintptr(end), unix.F_SETFL, 0)
		}
		for _, end := range ends { // only now, because closing one end notifies the other
			unix.Close(end)
		}
	}
}

// isRootWithoutKill reports whether the notification would reach processes that this process may not kill: the
// kernel checks only the user ID for it, and not CAP_KILL.
func isRootWithoutKill() bool {
	var caps [2]unix.CapUserData
	unix.Capget(&unix.CapUserHeader{Version: unix.LINUX_CAPABILITY_VERSION_3}, &caps[0]) // a failure leaves no capability
	return os.Geteuid() == 0 && caps[0].Effective&(1<<unix.CAP_KILL) == 0
}
