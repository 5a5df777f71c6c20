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

// watch stands over a command while it runs under a lock. The guard runs it.
//
//	            the grace time begins:         the lease is about to end:
//	running ──── SIGTERM ────────▶ ending ──── SIGKILL ─────────▶ killing
//	   │                              ▲                              ▲
//	   │ descendants outlive the      │                              │
//	   ├── command by Job.Linger ─────┘    ticketing lock was killed │
//	   └─────────────────────────────────────────────────────────────┘
//
// In each of them it is over when no process is left below the guard.
type watch struct {
	warn    func(error)
	job     *order
	child   *child
	tty     *terminal
	witness witness // in the command's group, while the command lives
	alarm   *alarm
	relayed <-chan relayed   // what ticketing lock gets; closed when it has ended
	direct  <-chan os.Signal // what the guard itself gets

	state      watchState
	next       time.Duration // when the state is left or repeated, by bootTime
	repeat     time.Duration // killing: until the next SIGKILL
	passing    passing
	gone       bool          // the command has ended; others that it started may live
	lingerEnds time.Duration // once gone: when those are terminated, by bootTime
	cutShort   bool          // once gone: they get no time, because a signal killed the command
	sigterm    sigtermReach
	status     syscall.WaitStatus
	leaseEnded bool // before the command did
	wasShell   bool // at Ctrl-C, the command was a shell with job control
}

type watchState uint8

const (
	watchRunning watchState = iota
	watchEnding
	watchKilling
)

// sigtermReach is how far the latest SIGTERM for ticketing lock has come.
type sigtermReach uint8

const (
	sigtermNone  sigtermReach = iota
	sigtermHeld               // it is not passed on yet
	sigtermGroup              // the command's group has it
	sigtermAll                // the guard got it too, so its sender signals every process
)

const (
	// killRepeat is when SIGKILL is sent again, to what was started meanwhile; it
	// doubles up to killRepeatMax for what cannot be killed.
	killRepeat    = 5 * time.Millisecond
	killRepeatMax = time.Second
)

func (w *watch) run() Report {
	w.extended(w.job.Ends)
	ctrlC := w.witness.exited()
	for {
		select {
		case <-ctrlC:
			w.wasShell = !w.gone && controlsJobs(w.child.pid)
			w.witness.finish()
		case e, more := <-w.child.events:
			switch {
			case !more:
				interrupted := w.witness.saw && (!w.wasShell || w.status.Signaled())
				return Report{Status: w.status, LeaseEnded: w.leaseEnded, Interrupted: interrupted}
			case e.stopped != 0:
				w.stopped(e.stopped)
			default:
				w.ended(e.status)
			}
		case r, more := <-w.relayed:
			switch {
			case !more:
				w.relayed = nil
				w.kill()
			case r.Ends != 0:
				w.extended(r.Ends)
			default:
				if r.Typed && !w.gone {
					tellWitnesses(w.child.pid)
				}
				if r.Signal == syscall.SIGTERM {
					w.sigterm = max(w.sigterm, sigtermHeld)
				}
				w.passing.relay(r.Signal, time.Now())
			}
		case s := <-w.direct:
			if s == syscall.SIGTERM {
				w.sigterm = sigtermAll
			}
			w.passing.drop(s.(syscall.Signal), time.Now())
		case <-w.passing.ticks():
			for _, s := range w.passing.tick() {
				if s == noSignal {
					w.diedOfSIGTERM()
				} else {
					w.pass(s)
				}
			}
		case <-w.alarm.rings:
			if bootTime() >= w.next {
				w.step()
			}
		}
	}
}

// extended records that the lease now ends at another time. It is too late for a command
// that is being ended.
func (w *watch) extended(ends time.Duration) {
	w.job.Ends = ends
	if w.state != watchRunning {
		return
	}
	at := ends - max(w.job.Grace, w.job.Lead)
	if w.gone {
		at = min(at, w.lingerEnds)
	}
	w.wakeAt(at)
}

func (w *watch) wakeAt(at time.Duration) {
	w.next = at
	w.alarm.set(at)
}

// step is what time does to the state.
func (w *watch) step() {
	if w.state != watchRunning {
		w.kill()
		return
	}
	if w.gone {
		w.endLeftovers()
		return
	}
	w.leaseEnded = true
	what, err := "it gets SIGKILL", error(nil)
	if w.job.Grace <= w.job.Lead {
		err = w.kill()
	} else {
		what = "it gets SIGTERM now, and SIGKILL at expiry"
		err = w.terminate(w.job.Ends - w.job.Lead)
	}
	if err != nil {
		what = "it cannot be killed: " + err.Error()
	}
	w.warn(fmt.Errorf("the lease of %q is expiring and CMD still runs: %s", w.job.Key, what))
}

// ended takes note that the command has ended. What it has started may finish under the lock,
// as the xz of "tee >(xz)" must, unless a signal has cut the job short.
func (w *watch) ended(status syscall.WaitStatus) {
	now := bootTime()
	w.gone, w.status, w.lingerEnds = true, status, now+w.job.Linger
	if !w.leaseEnded && now >= w.job.Ends {
		w.leaseEnded = true
		w.warn(fmt.Errorf("the lease of %q expired before %s saw CMD exit", w.job.Key, guardName))
	}
	w.tty.takeBack()
	w.witness.finish()
	switch {
	case !status.Signaled():
	case status.Signal() != syscall.SIGTERM || w.job.Linger == 0:
		w.lingerEnds, w.cutShort = now, true
	case w.sigterm == sigtermNone: // when a unit is stopped, the command can die before its watchers get the signal
		w.passing.hold(noSignal)
	default:
		w.diedOfSIGTERM()
	}
	w.extended(w.job.Ends)
}

// diedOfSIGTERM lets the descendants stop gracefully if the signal was meant for the whole job. Each
// gets it once, because many programs take a second one as an order to exit at once.
func (w *watch) diedOfSIGTERM() {
	switch {
	case w.state != watchRunning: // all are being terminated
	case w.sigterm == sigtermNone:
		w.lingerEnds, w.cutShort = bootTime(), true
		w.extended(w.job.Ends)
	default:
		if w.sigterm == sigtermGroup {
			signalDescendants(syscall.SIGTERM, nil, func(p processState) bool { return p.group != w.child.pid })
		}
		w.signalAll(syscall.SIGCONT)
	}
}

// endLeftovers terminates the descendants of a command that has exited, and names them.
func (w *watch) endLeftovers() {
	now, names, why := bootTime(), descendantNames(), "--linger gives them more time"
	if w.cutShort {
		why = "a signal killed CMD"
	} else if now < w.lingerEnds {
		why = "the lease is expiring"
	}
	w.terminate(min(now+w.job.Grace, w.job.Ends-w.job.Lead))
	if len(names) > 0 {
		w.warn(fmt.Errorf("terminating processes that CMD left running: %s; %s", strings.Join(names, ", "), why))
	}
}

// terminate asks all processes to end, wakes those that are stopped, and kills
// them at the given time.
func (w *watch) terminate(killAt time.Duration) error {
	w.state = watchEnding
	err := w.signalAll(syscall.SIGTERM)
	w.signalAll(syscall.SIGCONT)
	w.wakeAt(killAt)
	return err
}

func (w *watch) kill() error {
	if w.state != watchKilling {
		w.state, w.repeat = watchKilling, killRepeat
	}
	err := w.signalAll(syscall.SIGKILL)
	w.wakeAt(bootTime() + w.repeat)
	w.repeat = min(2*w.repeat, killRepeatMax)
	return err
}

// signalAll sends s to the command's group at once, and to others below the
// guard one by one.
func (w *watch) signalAll(s syscall.Signal) error {
	err := w.child.signal(s)
	failed := signalDescendants(s, nil, func(p processState) bool { return w.gone || p.group != w.child.pid })
	if err == nil {
		err = failed
	}
	return err
}

// pass hands a signal on to the command's group.
func (w *watch) pass(s syscall.Signal) {
	if s == syscall.SIGCONT {
		w.tty.lendAgain()
	}
	if !w.gone {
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

// stopped does what job control wants done when the command was stopped.
func (w *watch) stopped(by syscall.Signal) {
	foreground := w.tty.foreground()
	switch wants := by == syscall.SIGTTIN || by == syscall.SIGTTOU; {
	case foreground == 0:
		// No terminal, no shell: the sender of the signal will continue the command.
	case wants && (foreground == w.tty.own || foreground == w.child.pid):
		w.tty.lend(w.child.pid)
		w.child.signal(syscall.SIGCONT)
	case by == syscall.SIGSTOP:
	case !w.tty.orphaned():
		w.stopAlong()
	case !wants:
		w.child.signal(syscall.SIGCONT) // as the kernel spares an orphaned group
	}
}

// stopAlong stops the group of ticketing lock, so that the shell sees a job that
// has stopped. SIGCONT is how the shell continues it. It is not SIGTSTP, which
// ticketing lock catches.
func (w *watch) stopAlong() {
	w.tty.takeBack()
	syscall.Kill(-w.tty.own, syscall.SIGSTOP)
}

// passing holds each signal that ticketing lock got back for a moment. If the
// guard gets the same one, the sender signals every process there is, as systemd
// does with a unit: then the command has got it already, and gets it once.
type passing struct {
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
	holdTick   = 10 * time.Millisecond
	holdTicks  = 10
	togetherIn = 10 * time.Second // signals that the guard got longer ago have another sender
)

func (p *passing) relay(s syscall.Signal, now time.Time) {
	at, ok := p.direct[s]
	delete(p.direct, s)
	if ok && now.Sub(at) <= togetherIn {
		return
	}
	p.hold(s)
}

// noSignal is held only to learn when a hold is over.
const noSignal = syscall.Signal(0)

func (p *passing) hold(s syscall.Signal) {
	p.held = append(p.held, heldSignal{s, holdTicks})
	if p.ticker == nil {
		p.ticker = time.NewTicker(holdTick)
	}
}

func (p *passing) drop(s syscall.Signal, now time.Time) {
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
func (p *passing) ticks() <-chan time.Time {
	if p.ticker == nil {
		return nil
	}
	return p.ticker.C
}

// tick returns the signals that are passed on now.
func (p *passing) tick() (due []syscall.Signal) {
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
