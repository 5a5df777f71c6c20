//go:build linux && !plainlock

package guard

import (
	"encoding/gob"
	"fmt"
	"maps"
	"net"
	"os"
	"slices"
	"strconv"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"ticketing.example/internal/base/signals"
)

// Guard is ticketing lock's handle on the lock-guard process, which runs the command CMD and kills it before
// the lease expires. The package comment explains how the two processes cover for each other.
type Guard struct {
	warn     func(error)
	keyboard *Keyboard
	pid      int
	conn     net.Conn // socket to the guard
	out      *gob.Encoder

	// inherited lists the descendants that existed before Start, as left by a shell that exec'ed this program. They
	// are never killed. The numbers are entries of /proc, which may differ from pids (see procView).
	inherited []int
}

// StopsDescendants says that a job ends with all its processes, which Job.MaxRuntime needs.
const StopsDescendants = true

// updateMessage is sent by ticketing lock to the guard while CMD runs. It carries either a signal that
// ticketing lock has received, or a new lease expiry.
type updateMessage struct {
	Signal  syscall.Signal
	IsCtrlC bool          // Signal is a SIGINT from the terminal
	Expiry  time.Duration // a CLOCK_BOOTTIME reading, or 0 if the message carries a signal
}

// Start starts the guard process. Call it before the key is acquired, so that the guard is ready at the
// grant. warn receives messages for the user.
func Start(environ []string, keyboard *Keyboard, warn func(error)) (*Guard, error) {
	g := &Guard{warn: warn, keyboard: keyboard}
	if hasChildren() {
		g.inherited = slices.Collect(maps.Keys(descendants(nil)))
	}
	if err := adoptOrphans(); err != nil {
		return nil, err
	}
	pair, err := unix.Socketpair(unix.AF_UNIX, unix.SOCK_STREAM|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		return nil, os.NewSyscallError("socketpair", err)
	}
	defer unix.Close(pair[1])
	own := os.NewFile(uintptr(pair[0]), guardName)
	defer own.Close()
	if g.conn, err = net.FileConn(own); err != nil {
		return nil, err
	}
	if _, err := unix.FcntlInt(uintptr(pair[1]), unix.F_SETFD, 0); err != nil { // clear close-on-exec, so the guard inherits it
		g.conn.Close()
		return nil, os.NewSyscallError("fcntl", err)
	}
	g.pid, err = syscall.ForkExec("/proc/self/exe", []string{guardName, strconv.Itoa(pair[1])}, &syscall.ProcAttr{
		Env: environ, Files: []uintptr{0, 1, 2}, Sys: &syscall.SysProcAttr{Setpgid: true},
	})
	if err != nil {
		g.conn.Close()
		if _, missing := os.Stat("/proc/self/exe"); missing != nil {
			err = fmt.Errorf("%w; lock needs a /proc that shows its own process: mount it in a chroot, and use nsenter --mount only with --pid", err)
		}
		return nil, os.NewSyscallError("starting "+guardName, err)
	}
	g.out = gob.NewEncoder(g.conn)
	return g, nil
}

// Close kills the guard. Call it after the keys are released: until then the guard releases them if this
// process is killed.
func (g *Guard) Close() {
	if ended, _ := syscall.Wait4(g.pid, nil, syscall.WNOHANG, nil); ended == 0 {
		syscall.Kill(g.pid, syscall.SIGKILL)
		syscall.Wait4(g.pid, nil, 0, nil)
	}
	g.conn.Close()
}

// Run has the guard run CMD, and returns when CMD and all its descendants have exited. leaseExpiry returns
// the current expiry, and is polled every Job.KillMargin. Run relays the signals from caught to CMD, and
// subscribes caught to the non-terminating signals too.
func (g *Guard) Run(job Job, leaseExpiry func() time.Time, caught chan os.Signal) (Report, error) {
	signals.Add(caught, nonTerminating)
	expiry := bootTimeOf(leaseExpiry())
	alarm, err := newAlarm()
	if err != nil {
		return Report{}, err
	}
	defer alarm.close()
	// A stopped guard does not read. Writing on another goroutine keeps the loop below from blocking.
	messages := make(chan any)
	defer close(messages)
	go func() {
		for m := range messages {
			g.out.Encode(m) // fails if the guard has exited, which closes reports
		}
	}()
	// pending queues the messages for that goroutine. It is unbounded, so that a stopped guard cannot block the loop.
	pending := []any{startMessage{job, expiry}}
	reports := g.receiveReport()
	// The guard kills CMD KillMargin before the expiry. If it does not report, this later alarm kills both.
	alarm.set(expiry - job.KillMargin/4)
	poll := time.NewTicker(job.KillMargin)
	defer poll.Stop()
	guardReaped := false
	var sweeps <-chan time.Time // after the guard was killed: ticks while unkillable processes remain
	var own Report              // what this process knows of the job's signals
	killed := Report{Status: syscall.WaitStatus(syscall.SIGKILL)}
	for {
		var out chan<- any // nil: nothing waits to be sent
		var first any
		if len(pending) > 0 {
			out, first = messages, pending[0]
		}
		select {
		case out <- first:
			pending = pending[1:]
		case <-poll.C:
			if next := bootTimeOf(leaseExpiry()); !sameTime(next, expiry) {
				expiry = next
				alarm.set(backstopAt(expiry, job.KillMargin))
				pending = append(pending, updateMessage{Expiry: expiry})
			}
		case s := <-caught:
			own.noteSignals(s.(syscall.Signal))
			pending = append(pending, updateMessage{Signal: s.(syscall.Signal), IsCtrlC: s == syscall.SIGINT && g.keyboard.sawCtrlC()})
		case report, ok := <-reports:
			if ok {
				g.keyboard.groupMissedCtrlC = report.Interrupted
				// If CMD got a signal from its sender too, it may have exited before the guard knew of that signal.
				report.noteSignals(own.StoppedBy)
				report.noteLateSignals(&job, caught)
				return report, nil
			}
			done := g.handleGuardKilled(job.Key)
			if done {
				return killed, nil
			}
			guardReaped = true
			reports = nil // a closed channel would be ready for ever
			sweeps = time.Tick(maxKillInterval)
		case <-sweeps:
			unkillable := g.killAll()
			if !unkillable.exist() {
				return killed, nil
			}
		case <-alarm.fired:
			if !guardReaped { // afterwards, its pid may belong to another process
				syscall.Kill(g.pid, syscall.SIGKILL) // killAll misses a guard that /proc does not show
			}
			g.handleExpiry(job.Key)
			return Report{LeaseExpired: true}, nil
		}
	}
}

// backstopAt returns when ticketing lock kills CMD itself, after the lease's expiry has changed. The guard gets three
// quarters of the margin to kill CMD and report, and the last quarter is for this process. If the key is lost
// already, expiry is now, so the margin counts from now instead.
func backstopAt(expiry, margin time.Duration) time.Duration {
	return max(expiry, bootTime()+margin) - margin/4
}

// receiveReport returns a channel for the guard's Report. It is closed without one if the guard was killed.
func (g *Guard) receiveReport() <-chan Report {
	reports := make(chan Report, 1)
	go func() {
		defer close(reports)
		var report Report
		if gob.NewDecoder(g.conn).Decode(&report) == nil {
			reports <- report
		}
	}()
	return reports
}

// sameTime reports whether two results of bootTimeOf mean the same instant. They can differ by the time that
// it takes to read two clocks.
func sameTime(a, b time.Duration) bool { return max(a-b, b-a) < 10*time.Millisecond }

// handleGuardKilled cleans up after a guard that exited without a Report. It reports whether no descendant is left.
func (g *Guard) handleGuardKilled(key string) (done bool) {
	unkillable := g.killAll()
	if unkillable.exist() {
		unkillable.warnLocked(func(err error) { g.warn(fmt.Errorf("%s was killed; %w", guardName, err)) }, key)
		return false
	}
	g.warn(fmt.Errorf("%s was killed, and CMD with it", guardName))
	return true
}

// handleExpiry ends a job whose guard has not reported in time. It waits for the processes that it may not kill.
func (g *Guard) handleExpiry(key string) {
	unkillable := g.killAll()
	if !unkillable.exist() {
		g.warn(fmt.Errorf("the lease of %q is expiring and %s does not answer: it is killed, and CMD with it", key, guardName))
		return
	}
	unkillable.warnOutlived(g.warn, key)
	for unkillable.exist() {
		time.Sleep(maxKillInterval)
		unkillable = g.killAll()
	}
}

// killAll kills the guard and all its descendants, which this process adopts once the guard has exited. It returns
// those that it cannot kill.
func (g *Guard) killAll() unkillables {
	for pause := minKillInterval; ; pause = min(2*pause, maxKillInterval) {
		signalDescendants(syscall.SIGKILL, descendantsWithZombies(g.inherited), func(descendant) bool { return true })
		g.keyboard.witness.finish() // the wait below does not reap it, and a hidden zombie looks alive
		for {
			if pid, _ := syscall.Wait4(-1, nil, syscall.WNOHANG, nil); pid <= 0 {
				break
			}
		}
		// A walk can miss the children of a process that is exiting, as they move to this one. So a zombie counts too.
		if len(descendantsWithZombies(g.inherited)) == 0 {
			return unkillables{}
		}
		killable, unkillable := descendantNames(g.inherited)
		isLate := pause == maxKillInterval
		switch {
		case unkillable.exist() && (len(killable) == 0 || isLate): // a daemon of root may keep starting workers as this user
			return unkillable
		case len(killable) == 0 && isLate: // only zombies that cannot be reaped are left
			return unkillables{}
		}
		time.Sleep(pause)
	}
}
