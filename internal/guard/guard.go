//go:build linux && !plainlock

package guard

import (
	"encoding/gob"
	"fmt"
	"net"
	"os"
	"strconv"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"ticketing.example/internal/signals"
)

// Guard is the process lock-guard as ticketing lock sees it.
type Guard struct {
	warn      func(error)
	keyboard  *Keyboard
	pid       int
	conn      net.Conn
	out       *gob.Encoder
	inherited []int // below this process, and not started by it: a shell may have become it by exec
}

// expiryPollInterval is how often ticketing lock looks whether the lease ends at another time,
// unless a tenth of the lease is less.
const expiryPollInterval = time.Second

// updateMessage is what ticketing lock tells its guard while the command runs: a signal that it
// got, or when the lease ends now.
type updateMessage struct {
	Signal  syscall.Signal
	IsCtrlC bool // the signal is Ctrl-C
	Expiry  time.Duration
}

// Start starts a guard before the key is granted: it is ready when the key is. What a
// person should know goes to warn.
func Start(environ []string, keyboard *Keyboard, warn func(error)) (*Guard, error) {
	g := &Guard{warn: warn, keyboard: keyboard}
	if hasChildren() {
		all, err := descendants(nil)
		if err != nil {
			return nil, err
		}
		for pid := range all {
			g.inherited = append(g.inherited, pid)
		}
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
	if _, err := unix.FcntlInt(uintptr(pair[1]), unix.F_SETFD, 0); err != nil { // the guard keeps it
		g.conn.Close()
		return nil, os.NewSyscallError("fcntl", err)
	}
	g.pid, err = syscall.ForkExec("/proc/self/exe", []string{guardName, strconv.Itoa(pair[1])}, &syscall.ProcAttr{
		Env: environ, Files: []uintptr{0, 1, 2}, Sys: &syscall.SysProcAttr{Setpgid: true},
	})
	if err != nil {
		g.conn.Close()
		return nil, os.NewSyscallError("starting "+guardName, err)
	}
	g.out = gob.NewEncoder(g.conn)
	return g, nil
}

// Close ends the guard. Call it after the keys are released: until then the guard releases them
// if this process is killed.
func (g *Guard) Close() {
	if ended, _ := syscall.Wait4(g.pid, nil, syscall.WNOHANG, nil); ended == 0 {
		syscall.Kill(g.pid, syscall.SIGKILL)
		syscall.Wait4(g.pid, nil, 0, nil)
	}
	g.conn.Close()
}

// Run has the guard run the command, and returns when no process of it is left. ends says
// when the lease ends now. The command gets what comes from caught, and more signals that this
// process gets from now on.
func (g *Guard) Run(job Job, leaseExpiry func() time.Time, caught chan os.Signal) (Report, error) {
	signals.Add(caught, nonTerminating)
	expiry := bootTimeOf(leaseExpiry())
	alarm, err := newAlarm()
	if err != nil {
		return Report{}, err
	}
	defer alarm.close()
	// A guard that is stopped reads nothing. Only this goroutine waits for it then.
	messages := make(chan any)
	defer close(messages)
	go func() {
		for m := range messages {
			g.out.Encode(m) // it fails when the guard has ended, which reports says
		}
	}()
	pending := []any{startMessage{job, expiry}}
	reports := make(chan Report, 1)
	go func() {
		defer close(reports)
		var report Report
		if gob.NewDecoder(g.conn).Decode(&report) == nil {
			reports <- report
		}
	}()
	alarm.set(expiry - job.Lead/4)
	poll := time.NewTicker(min(expiryPollInterval, job.Lead))
	defer poll.Stop()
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
				alarm.set(max(expiry, bootTime()+job.Lead) - job.Lead/4) // if the key is lost, end is now: the guard still needs time to end the command
				pending = append(pending, updateMessage{Expiry: expiry})
			}
		case s := <-caught:
			pending = append(pending, updateMessage{Signal: s.(syscall.Signal), IsCtrlC: s == syscall.SIGINT && g.keyboard.sawCtrlC()})
		case report, ok := <-reports:
			if !ok {
				return g.handleGuardKilled()
			}
			g.keyboard.groupMissedCtrlC = report.Interrupted
			return report, nil
		case <-alarm.fired:
			g.killAll()
			g.warn(fmt.Errorf("the lease of %q is expiring and %s does not answer: it is killed, and CMD with it", job.Key, guardName))
			return Report{LeaseEnded: true}, nil
		}
	}
}

// sameTime compares two readings of when a lease ends: they differ by how long it took
// to read two clocks.
func sameTime(a, b time.Duration) bool { return max(a-b, b-a) < 10*time.Millisecond }

// handleGuardKilled is the end of a command whose guard was killed.
func (g *Guard) handleGuardKilled() (Report, error) {
	g.killAll()
	g.warn(fmt.Errorf("%s was killed, and CMD with it", guardName))
	return Report{Status: syscall.WaitStatus(syscall.SIGKILL)}, nil
}

// killAll kills the guard and everything below it. When the guard has ended,
// the kernel gives what was below it to this process.
func (g *Guard) killAll() {
	for pause := minKillInterval; ; pause = min(2*pause, maxKillInterval) {
		signalDescendants(syscall.SIGKILL, g.inherited, func(processState) bool { return true })
		for {
			if pid, _ := syscall.Wait4(-1, nil, syscall.WNOHANG, nil); pid <= 0 {
				break
			}
		}
		if left, err := descendants(g.inherited); err == nil && len(left) == 0 {
			return
		}
		time.Sleep(pause)
	}
}
