//go:build linux && !plainlock

package guard

import (
	"os"
	"strconv"
	"strings"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

// A worker is a descendant that does part of the job, so the job is over when CMD and its last worker have exited.
// Two kinds of descendants are no workers:
//
//   - A daemon, such as ssh-agent, has left this process's session.
//   - An orphaned sleep does nothing, and remains when a script kills its progress loop. A shell or a pipe's reader
//     that waits for a sleep is a worker itself. If only such sleeps remain, the guard kills them (sleeps.go).

// hasWorkers reports whether a worker would be cut short by a signal from this process.
func hasWorkers() bool {
	for entry, d := range descendants(nil) {
		if d.pid != 0 && syscall.Kill(d.pid, 0) == nil && d.isWorker(entry) {
			return true
		}
	}
	return false
}

// mayHaveWorkers is hasWorkers, but also counts each descendant of another user. sudo and su can give their command a
// session of its own, so that does not make it a daemon.
func mayHaveWorkers() bool {
	_, unkillable := descendantNames(nil)
	if unkillable.exist() || hasWorkers() {
		return true
	}
	for entry := range descendants(nil) { // root can signal them all
		if isOfAnotherUser(entry) {
			return true
		}
	}
	return false
}

// isOfAnotherUser compares real user IDs. The owner of the directory in /proc would not do: it is root for ssh-agent.
func isOfAnotherUser(entry int) bool {
	status, _ := os.ReadFile("/proc/" + strconv.Itoa(entry) + "/status")
	_, ids, found := strings.Cut(string(status), "\nUid:\t")
	return found && !strings.HasPrefix(ids, strconv.Itoa(os.Getuid())+"\t")
}

func (d descendant) isWorker(entry int) bool {
	// The name is read first, so that Getsid notices a sleep that has exited meanwhile. Unlike in runsSleep, the
	// arguments do not count: under an emulator, those of a real sleep look like a script's.
	isOrphanedSleep := readName(entry) == "sleep" && d.stat.parent == readProcView().self
	own, _ := unix.Getsid(0)
	session, err := unix.Getsid(d.pid)
	isDaemon := err == nil && session != own
	if isDaemon || err == syscall.ESRCH {
		return false
	}
	return !isOrphanedSleep
}

// endDetector finds out when the job has been over for a second, while other descendants linger. A stop signal within
// that second may have reached CMD or a worker first, and so have caused the end.
//
// It polls, because no event says that a worker has become a daemon. Like signalFilter, it counts ticks, so that a
// guard that has had no CPU first handles the signals that came meanwhile.
type endDetector struct {
	ticks     <-chan time.Time // nil unless it polls
	idleTicks int              // consecutive ticks without a worker
}

const (
	endTick  = 100 * time.Millisecond
	endTicks = 11 // the first one starts the second
)

// start begins to poll. CMD must have exited.
func (e *endDetector) start() { e.ticks = time.Tick(endTick) }

// tick returns true once, when there has been no worker for a second.
func (e *endDetector) tick(hasWorker bool) (isOver bool) {
	if hasWorker {
		e.idleTicks = 0
		return false
	}
	e.idleTicks++
	if e.idleTicks < endTicks {
		return false
	}
	e.ticks = nil
	return true
}
