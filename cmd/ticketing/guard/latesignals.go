//go:build linux && !plainlock

package guard

import (
	"os"
	"path/filepath"
	"runtime"
	"time"

	"golang.org/x/sys/unix"

	"ticketing.example/internal/base/signals"
)

const (
	handlerPoll = 100 * time.Microsecond
	// maxHandlerWait bounds awaitSignalHandlers, because a thread can hang in a file system.
	maxHandlerWait = time.Second
)

// noteLateSignals notes the signals that this process has yet to take when its job is over. A supervisor that signals
// every process may have ended CMD first.
func (r *Report) noteLateSignals(job *Job, caught <-chan os.Signal) {
	mayBeKept := job.Keep && r.Status == 0 && r.StoppedBy == 0 && !r.LeaseExpired
	if mayBeKept && !r.LongOver {
		awaitSignalHandlers()
	}
	r.noteSignals(signals.Drain(caught)...)
}

// awaitSignalHandlers waits until each other thread has slept, for at most maxHandlerWait. The kernel wakes any one thread
// for a signal, and on a busy machine that thread can wait long for a CPU. When it sleeps again, it has run the handler.
func awaitSignalHandlers() {
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	own, err := os.Readlink("/proc/thread-self")
	if err != nil {
		return
	}
	threads, _ := os.ReadDir("/proc/self/task") // without them, only signals that the runtime has taken count
	deadline := time.Now().Add(maxHandlerWait)
	for _, thread := range threads {
		if thread.Name() == filepath.Base(own) {
			continue
		}
		for isAwake(thread.Name()) && time.Now().Before(deadline) {
			pause := unix.NsecToTimespec(int64(handlerPoll))
			unix.Nanosleep(&pause, nil) // time.Sleep would wake other threads
		}
	}
}

// isAwake reports whether a thread runs, or waits for a CPU or for a page of memory.
func isAwake(thread string) bool {
	s, err := readStat("/proc/self/task/" + thread + "/stat")
	return err == nil && (s.state == 'R' || s.state == 'D')
}
