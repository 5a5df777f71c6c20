//go:build linux && !plainlock

package guard

import (
	"fmt"
	"os"
	"sync"
	"syscall"
	"unsafe"

	"golang.org/x/sys/unix"
)

// child is the command under a lock and the process group it leads. It is
// started by the guard, to which the kernel gives every process below it that
// loses its parent (PR_SET_CHILD_SUBREAPER).
type child struct {
	pid    int             // of the process, and of the group
	events chan childEvent // closed when no process is left below the guard

	mu     sync.Mutex
	reaped bool // the process is reaped: its number may be another's
}

// childEvent is a change of the command. Its end comes once.
type childEvent struct {
	stopSignal syscall.Signal // by which signal it was stopped; 0: it has ended
	status     syscall.WaitStatus
}

// startChild runs the program. Its standard files are those of this process,
// and so are all others that this process was given.
func startChild(path string, argv, environ []string, tty *terminal) (*child, error) {
	attr := &syscall.ProcAttr{
		Env:   environ,
		Files: []uintptr{0, 1, 2},
		Sys: &syscall.SysProcAttr{
			Setpgid: true,
			// Should guard and ticketing lock be killed at once, this is what
			// is left. SIGKILL, since what may be caught may be ignored.
			Pdeathsig: syscall.SIGKILL,
		},
	}
	if tty.startsInForeground() {
		attr.Sys.Foreground, attr.Sys.Ctty = true, tty.fd
	}
	pid, err := syscall.ForkExec(path, argv, attr)
	if script := shellCommand(path, argv, err); script != nil {
		pid, err = syscall.ForkExec(script[0], script, attr)
	}
	if err != nil {
		if attr.Sys.Foreground {
			tty.setForeground(tty.lockGroup) // the group that has it is gone
		}
		return nil, err
	}
	if attr.Sys.Foreground {
		tty.borrower = pid
	}
	c := &child{pid: pid, events: make(chan childEvent)}
	go c.reap()
	return c, nil
}

// signal sends s to every process of the command's group. It fails only when
// none of them may be signalled, as when they run for another user.
func (c *child) signal(s syscall.Signal) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.reaped {
		return nil
	}
	return syscall.Kill(-c.pid, s)
}

// reap reports stops and the end of the command, and takes what else has ended
// off the kernel's list.
func (c *child) reap() {
	defer close(c.events)
	for {
		info, err := waitid(unix.P_ALL, 0, unix.WEXITED|unix.WSTOPPED|unix.WNOWAIT)
		switch {
		case err != nil: // ECHILD
			return
		case int(info.pid) != c.pid:
			syscall.Wait4(int(info.pid), nil, syscall.WNOHANG|syscall.WUNTRACED, nil)
		case info.code != cldStopped:
			c.mu.Lock()
			var status syscall.WaitStatus
			syscall.Wait4(c.pid, &status, syscall.WNOHANG, nil)
			c.reaped = true
			c.mu.Unlock()
			c.events <- childEvent{status: status}
		default:
			if info, err = waitid(unix.P_PID, c.pid, unix.WSTOPPED|unix.WNOHANG); err == nil && info.pid != 0 {
				c.events <- childEvent{stopSignal: syscall.Signal(info.status)}
			}
		}
	}
}

// adoptOrphans has the kernel give this process every descendant that loses its parent.
func adoptOrphans() error {
	if err := unix.Prctl(unix.PR_SET_CHILD_SUBREAPER, 1, 0, 0, 0); err != nil {
		return fmt.Errorf("prctl: %w; lock needs PR_SET_CHILD_SUBREAPER to watch CMD's descendants. "+
			"QEMU's user emulation lacks it: use a binary or image for this machine's CPU", err)
	}
	return nil
}

// hasChildren reports whether this process has any, ended or not.
func hasChildren() bool {
	_, err := waitid(unix.P_ALL, 0, unix.WEXITED|unix.WNOHANG|unix.WNOWAIT)
	return err == nil
}

// cldStopped is CLD_STOPPED of waitid(2).
const cldStopped = 5

// childInfo is what waitid(2) fills in of a siginfo_t.
type childInfo struct {
	signo, errno, code int32
	_                  [0]uintptr // what follows is aligned as a pointer is
	pid, uid, status   int32
	_                  [128]byte // more than the rest
}

func waitid(kind, id, options int) (*childInfo, error) {
	for {
		var info childInfo
		_, _, err := syscall.Syscall6(syscall.SYS_WAITID, uintptr(kind), uintptr(id), uintptr(unsafe.Pointer(&info)), uintptr(options), 0, 0)
		switch err {
		case 0:
			return &info, nil
		case syscall.EINTR:
		default:
			return nil, os.NewSyscallError("waitid", err)
		}
	}
}
