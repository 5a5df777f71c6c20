//go:build linux && !plainlock

package guard

import (
	"os"
	"runtime"
	"syscall"
	"unsafe"

	"golang.org/x/sys/unix"
)

// witness is a helper process that detects whether Ctrl-C reached its process group. Only the sender
// distinguishes Ctrl-C from another SIGINT, and os/signal does not reveal the sender. So the witness is a
// bare fork without the Go runtime, which blocks all signals and receives them with sigtimedwait(2). It
// reports through its exit code, which is the number of the terminal's signal. Ctrl-C makes it exit at once.
// It also notes Ctrl-\ and a hangup, which reach only the foreground group too.
//
// The witness has no exit signal, so a wait for any child ignores it. It dies with its parent.
type witness struct {
	pid int            // 0 if it has exited, or could not be started
	saw syscall.Signal // SIGINT for Ctrl-C, or else SIGQUIT, SIGHUP or 0; set by finish
}

func (w *witness) sawCtrlC() bool { return w.saw == syscall.SIGINT }

const witnessName = "lock-witness\x00"

// Pending signals are delivered in numerical order, so a witness handles witnessExit last.
const (
	witnessCtrlC = syscall.Signal(63) // counts as Ctrl-C: see notifyWitnesses
	witnessExit  = syscall.Signal(64)
)

const (
	fromKernel = 0x80 // SI_KERNEL, the sender of a terminal's signals
	sigsetSize = 8    // bytes
)

// start forks the witness in this process's group. If that fails, Ctrl-C goes undetected.
func (w *witness) start() {
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	var all, before unix.Sigset_t
	for i := range all.Val {
		all.Val[i] = ^all.Val[i]
	}
	if unix.PthreadSigmask(unix.SIG_SETMASK, &all, &before) == nil {
		w.pid = forkWitness(uintptr(os.Getpid()))
		unix.PthreadSigmask(unix.SIG_SETMASK, &before, nil)
	}
}

// forkWitness returns only in the parent. The child must not enter Go's runtime: it may not
// allocate, grow its stack, or call anything but raw system calls.
//
//go:nosplit
//go:norace
func forkWitness(parent uintptr) int {
	// CLONE_FILES shares the descriptor table. With a copy, the child would keep open what the parent closes.
	pid, _, errno := syscall.RawSyscall6(unix.SYS_CLONE, unix.CLONE_FILES, 0, 0, 0, 0, 0)
	if errno != 0 {
		return 0
	}
	if pid != 0 {
		return int(pid)
	}
	syscall.RawSyscall6(unix.SYS_PRCTL, unix.PR_SET_PDEATHSIG, uintptr(syscall.SIGKILL), 0, 0, 0, 0)
	syscall.RawSyscall6(unix.SYS_PRCTL, unix.PR_SET_NAME, uintptr(unsafe.Pointer(unsafe.StringData(witnessName))), 0, 0, 0, 0)
	if now, _, _ := syscall.RawSyscall6(unix.SYS_GETPPID, 0, 0, 0, 0, 0, 0); now != parent { // the parent has already died
		syscall.RawSyscall6(unix.SYS_EXIT, 0, 0, 0, 0, 0, 0)
	}
	awaited := uint64(1<<(syscall.SIGHUP-1) | 1<<(syscall.SIGINT-1) | 1<<(syscall.SIGQUIT-1) | 1<<(witnessCtrlC-1) | 1<<(witnessExit-1))
	var info unix.Siginfo
	var saw uintptr
	for {
		got, _, errno := syscall.RawSyscall6(unix.SYS_RT_SIGTIMEDWAIT, uintptr(unsafe.Pointer(&awaited)), uintptr(unsafe.Pointer(&info)), 0, sigsetSize, 0, 0)
		switch s := syscall.Signal(got); {
		case errno == syscall.EINTR: // the witness was stopped and continued
		case errno != 0, s == witnessExit:
			syscall.RawSyscall6(unix.SYS_EXIT, saw, 0, 0, 0, 0, 0)
		case s == witnessCtrlC, s == syscall.SIGINT && info.Code == fromKernel:
			syscall.RawSyscall6(unix.SYS_EXIT, uintptr(syscall.SIGINT), 0, 0, 0, 0, 0)
		case info.Code == fromKernel:
			saw = got
		}
	}
}

// join moves the witness to another process group.
func (w *witness) join(group int) {
	if w.pid != 0 {
		syscall.Setpgid(w.pid, group) // fails if that group is gone
	}
}

// exited returns a channel that gets one value when the witness has exited.
func (w *witness) exited() <-chan struct{} {
	done := make(chan struct{}, 1)
	if pid := w.pid; pid != 0 {
		go func() {
			waitid(unix.P_PID, pid, unix.WEXITED|unix.WNOWAIT|unix.WALL) // fails if finish has already reaped it
			done <- struct{}{}
		}()
	}
	return done
}

// finish makes the witness exit, reaps it, and reports whether it has seen Ctrl-C.
func (w *witness) finish() bool {
	if w.pid == 0 {
		return w.sawCtrlC()
	}
	syscall.Kill(w.pid, witnessExit)
	for {
		syscall.Kill(w.pid, syscall.SIGCONT)
		var status syscall.WaitStatus
		_, err := syscall.Wait4(w.pid, &status, unix.WALL|unix.WUNTRACED, nil)
		if err != syscall.EINTR && !status.Stopped() {
			w.pid = 0
			w.saw = syscall.Signal(max(0, status.ExitStatus())) // the status is -1 if the witness was killed
			return w.sawCtrlC()
		}
	}
}

// notifyWitnesses reports Ctrl-C to the witnesses of other ticketing lock processes in a group, because they
// ignore a SIGINT that a process forwards. This matters when one ticketing lock runs another.
func notifyWitnesses(group int) {
	view := readProcView()
	byParent, _ := scanChildren()
	delete(byParent, view.self)
	for _, children := range byParent {
		for _, entry := range children {
			if !view.inNamespace(entry) {
				continue
			}
			pid := view.pidOf(entry)
			if pid == 0 {
				continue
			}
			if found, err := syscall.Getpgid(pid); err == nil && found == group && isWitness(entry) {
				syscall.Kill(pid, witnessCtrlC)
			}
		}
	}
}

func isWitness(entry int) bool { return readName(entry) == witnessName[:len(witnessName)-1] }
