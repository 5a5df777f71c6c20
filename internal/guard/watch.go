//go:build linux && !plainlock

package guard

import (
	"fmt"
	"os"
	"slices"
	"strings"
	"syscall"
	"time"

	"ticketing.example/internal/signals"
)

// watcher stands over a command while it runs under a lock. The guard runs it.
//
//	            the grace time begins:         the lease is about to end:
//	running ──── SIGTERM ────────▶ ending ──── SIGKILL ─────────▶ killing
//	   │                              ▲                              ▲
//	   │ descendants outlive the      │                              │
//	   ├── command by Job.Linger ─────┘    ticketing lock was killed │
//	   └─────────────────────────────────────────────────────────────┘
//
// In each of them it is over when no process is left below the guard.
type watcher struct {
	warn    func(error)
	job     *startMessage
	child   *child
	tty     *terminal
	witness witness // in the command's group, while the command lives
	alarm   *alarm
	updates <-chan updateMessage // what ticketing lock gets; closed when it has ended
	direct  <-chan os.Signal     // what the guard itself gets

	state          watchState
	nextStepAt     time.Duration // when the state is left or repeated, by bootTime
	killInterval   time.Duration // killing: until the next SIGKILL
	filter         signalFilter
	exited         bool          // the command has ended; others that it started may live
	lingerDeadline time.Duration // once gone: when those are terminated, by bootTime
	lingerSkipped  bool          // once gone: they get no time, because a signal killed the command
	sigterm        sigtermProgress
	status         syscall.WaitStatus
	leaseExpired   bool // before the command did
	wasShell       bool // at Ctrl-C, the command was a shell with job control
}

type watchState uint8

const (
	watchRunning watchState = iota
	watchTerminating
	watchKilling
)

// sigtermProgress is how far the latest SIGTERM for ticketing lock has come.
type sigtermProgress uint8

const (
	sigtermNone  sigtermProgress = iota
	sigtermHeld                  // it is not passed on yet
	sigtermGroup                 // the command's group has it
	sigtermAll                   // the guard got it too, so its sender signals every process
)

const (
	// minKillInterval is when SIGKILL is sent again, to what was started meanwhile; it
	// doubles up to maxKillInterval for what cannot be killed.
	minKillInterval = 5 * time.Millisecond
	maxKillInterval = time.Second
)

func (w *watcher) run() Report {
	w.setExpiry(w.job.Expiry)
	ctrlC := w.witness.exited()
	for {
		select {
		case <-ctrlC:
			w.wasShell = !w.exited && isInteractiveShell(w.child.pid)
			w.witness.finish()
		case e, more := <-w.child.events:
			switch {
			case !more:
				interrupted := w.witness.sawCtrlC && (!w.wasShell || w.status.Signaled())
				return Report{Status: w.status, LeaseEnded: w.leaseExpired, Interrupted: interrupted}
			case e.stopSignal != 0:
				w.handleStop(e.stopSignal)
			default:
				w.handleExit(e.status)
			}
		case r, more := <-w.updates:
			switch {
			case !more:
				w.updates = nil
				w.kill()
			case r.Expiry != 0:
				w.setExpiry(r.Expiry)
			default:
				if r.IsCtrlC && !w.exited {
					notifyWitnesses(w.child.pid)
				}
				if r.Signal == syscall.SIGTERM {
					w.sigterm = max(w.sigterm, sigtermHeld)
				}
				w.filter.addRelayed(r.Signal, time.Now())
			}
		case s := <-w.direct:
			if s == syscall.SIGTERM {
				w.sigterm = sigtermAll
			}
			w.filter.addDirect(s.(syscall.Signal), time.Now())
		case <-w.filter.ticks():
			for _, s := range w.filter.tick() {
				if s == noSignal {
					w.handleDeathBySIGTERM()
				} else {
					w.forward(s)
				}
			}
		case <-w.alarm.fired:
			if bootTime() >= w.nextStepAt {
				w.step()
			}
		}
	}
}

// setExpiry records that the lease now ends at another time. It is too late for a command
// that is being ended.
func (w *watcher) setExpiry(expiry time.Duration) {
	w.job.Expiry = expiry
	if w.state != watchRunning {
		return
	}
	at := expiry - max(w.job.Grace, w.job.Lead)
	if w.exited {
		at = min(at, w.lingerDeadline)
	}
	w.wakeAt(at)
}

func (w *watcher) wakeAt(at time.Duration) {
	w.nextStepAt = at
	w.alarm.set(at)
}

// step is what time does to the state.
func (w *watcher) step() {
	if w.state != watchRunning {
		w.kill()
		return
	}
	if w.exited {
		w.terminateLeftovers()
		return
	}
	w.leaseExpired = true
	what, err := "it gets SIGKILL", error(nil)
	if w.job.Grace <= w.job.Lead {
		err = w.kill()
	} else {
		what = "it gets SIGTERM now, and SIGKILL at expiry"
		err = w.terminate(w.job.Expiry - w.job.Lead)
	}
	if err != nil {
		what = "it cannot be killed: " + err.Error()
	}
	w.warn(fmt.Errorf("the lease of %q is expiring and CMD still runs: %s", w.job.Key, what))
}

// handleExit takes note that the command has ended. What it has started may finish under the lock,
// as the xz of "tee >(xz)" must, unless a signal has cut the job short.
func (w *watcher) handleExit(status syscall.WaitStatus) {
	now := bootTime()
	w.exited, w.status, w.lingerDeadline = true, status, now+w.job.Linger
	if !w.leaseExpired && now >= w.job.Expiry {
		w.leaseExpired = true
		w.warn(fmt.Errorf("the lease of %q expired before %s saw CMD exit", w.job.Key, guardName))
	}
	w.tty.takeBack()
	w.witness.finish()
	switch {
	case !status.Signaled():
	case status.Signal() != syscall.SIGTERM || w.job.Linger == 0:
		w.lingerDeadline, w.lingerSkipped = now, true
	case w.sigterm == sigtermNone: // when a unit is stopped, the command can die before its watchers get the signal
		w.filter.hold(noSignal)
	default:
		w.handleDeathBySIGTERM()
	}
	w.setExpiry(w.job.Expiry)
}

// handleDeathBySIGTERM lets the descendants stop gracefully if the signal was meant for the whole job. Each
// gets it once, because many programs take a second one as an order to exit at once.
func (w *watcher) handleDeathBySIGTERM() {
	switch {
	case w.state != watchRunning: // all are being terminated
	case w.sigterm == sigtermNone:
		w.lingerDeadline, w.lingerSkipped = bootTime(), true
		w.setExpiry(w.job.Expiry)
	default:
		if w.sigterm == sigtermGroup {
			signalDescendants(syscall.SIGTERM, nil, func(p processState) bool { return p.group != w.child.pid })
		}
		w.signalAll(syscall.SIGCONT)
	}
}

// terminateLeftovers terminates the descendants of a command that has exited, and names them.
func (w *watcher) terminateLeftovers() {
	now, names, why := bootTime(), descendantNames(), "--linger gives them more time"
	if w.lingerSkipped {
		why = "a signal killed CMD"
	} else if now < w.lingerDeadline {
		why = "the lease is expiring"
	}
	w.terminate(min(now+w.job.Grace, w.job.Expiry-w.job.Lead))
	if len(names) > 0 {
		w.warn(fmt.Errorf("terminating processes that CMD left running: %s; %s", strings.Join(names, ", "), why))
	}
}

// terminate asks all processes to end, wakes those that are stopped, and kills
// them at the given time.
func (w *watcher) terminate(killAt time.Duration) error {
	w.state = watchTerminating
	err := w.signalAll(syscall.SIGTERM)
	w.signalAll(syscall.SIGCONT)
	w.wakeAt(killAt)
	return err
}

func (w *watcher) kill() error {
	if w.state != watchKilling {
		w.state, w.killInterval = watchKilling, minKillInterval
	}
	err := w.signalAll(syscall.SIGKILL)
	w.wakeAt(bootTime() + w.killInterval)
	w.killInterval = min(2*w.killInterval, maxKillInterval)
	return err
}

// signalAll sends s to the command's group at once, and to others below the
// guard one by one.
func (w *watcher) signalAll(s syscall.Signal) error {
	err := w.child.signal(s)
	failed := signalDescendants(s, nil, func(p processState) bool { return w.exited || p.group != w.child.pid })
	if err == nil {
		err = failed
	}
	return err
}

// forward hands a signal on to the command's group.
func (w *watcher) forward(s syscall.Signal) {
	if s == syscall.SIGCONT {
		w.tty.lendAgain()
	}
	if !w.exited {
		w.child.signal(s)
		if s == syscall.SIGTERM {
			w.sigterm = sigtermGroup
		}
		return
	}
	names := descendantNames()
	w.signalAll(s)
	if w.state == watchRunning && len(names) > 0 && slices.Contains(signals.Ending, s) {
		w.warn(fmt.Errorf("passing %s to processes that CMD left running: %s", signals.Name(s), strings.Join(names, ", ")))
	}
}

// handleStop does what job control wants done when the command was stopped.
func (w *watcher) handleStop(by syscall.Signal) {
	foreground := w.tty.foreground()
	switch needsTerminal := by == syscall.SIGTTIN || by == syscall.SIGTTOU; {
	case foreground == 0:
		// No terminal, no shell: the sender of the signal will continue the command.
	case needsTerminal && (foreground == w.tty.lockGroup || foreground == w.child.pid):
		w.tty.lend(w.child.pid)
		w.child.signal(syscall.SIGCONT)
	case by == syscall.SIGSTOP:
	case !w.tty.isOrphaned():
		w.stopLockGroup()
	case !needsTerminal:
		w.child.signal(syscall.SIGCONT) // as the kernel spares an orphaned group
	}
}

// stopLockGroup stops the group of ticketing lock, so that the shell sees a job that
// has stopped. SIGCONT is how the shell continues it. It is not SIGTSTP, which
// ticketing lock catches.
func (w *watcher) stopLockGroup() {
	w.tty.takeBack()
	syscall.Kill(-w.tty.lockGroup, syscall.SIGSTOP)
}

// signalFilter holds each signal that ticketing lock got back for a moment. If the
// guard gets the same one, the sender signals every process there is, as systemd
// does with a unit: then the command has got it already, and gets it once.
type signalFilter struct {
	held   []heldSignal                 // in the order in which they came
	direct map[syscall.Signal]time.Time // what the guard got first, and when
	ticker *time.Ticker                 // nil: nothing is held
}

type heldSignal struct {
	signal syscall.Signal
	ticks  int // until it is passed on
}

// A hold is counted in ticks, because a ticker drops those that a process without
// CPU time misses: such a guard has not got its own signal yet either.
const (
	holdTick        = 10 * time.Millisecond
	holdTicks       = 10
	duplicateWindow = 10 * time.Second // signals that the guard got longer ago have another sender
)

func (p *signalFilter) addRelayed(s syscall.Signal, now time.Time) {
	at, ok := p.direct[s]
	delete(p.direct, s)
	if ok && now.Sub(at) <= duplicateWindow {
		return
	}
	p.hold(s)
}

// noSignal is held only to learn when a hold is over.
const noSignal = syscall.Signal(0)

func (p *signalFilter) hold(s syscall.Signal) {
	p.held = append(p.held, heldSignal{s, holdTicks})
	if p.ticker == nil {
		p.ticker = time.NewTicker(holdTick)
	}
}

func (p *signalFilter) addDirect(s syscall.Signal, now time.Time) {
	if i := slices.IndexFunc(p.held, func(h heldSignal) bool { return h.signal == s }); i >= 0 {
		p.held = slices.Delete(p.held, i, i+1)
		return
	}
	if p.direct == nil {
		p.direct = make(map[syscall.Signal]time.Time)
	}
	p.direct[s] = now
}

// ticks returns the channel of the ticker.
func (p *signalFilter) ticks() <-chan time.Time {
	if p.ticker == nil {
		return nil
	}
	return p.ticker.C
}

// tick returns the signals that are passed on now.
func (p *signalFilter) tick() (due []syscall.Signal) {
	for i := range p.held {
		p.held[i].ticks--
	}
	for len(p.held) > 0 && p.held[0].ticks <= 0 {
		due = append(due, p.held[0].signal)
		p.held = p.held[1:]
	}
	if len(p.held) == 0 {
		p.ticker.Stop()
		p.ticker = nil
	}
	return due
}
