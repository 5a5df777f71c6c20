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
	warn   func(error)
	keys   *Keyboard
	pid    int
	lock   net.Conn
	out    *gob.Encoder
	others []int // below this process, and not started by it: a shell may have become it by exec
}

// extensionPoll is how often ticketing lock looks whether the lease ends at another time,
// unless a tenth of the lease is less.
const extensionPoll = time.Second

// relayed is what ticketing lock tells its guard while the command runs: a signal that it
// got, or when the lease ends now.
type relayed struct {
	Signal syscall.Signal
	Typed  bool // the signal is Ctrl-C
	Ends   time.Duration
}

// Start starts a guard before the key is granted: it is ready when the key is. What a
// person should know goes to warn.
func Start(environ []string, keys *Keyboard, warn func(error)) (*Guard, error) {
	g := &Guard{warn: warn, keys: keys}
	if hasChildren() {
		all, err := descendants(nil)
		if err != nil {
			return nil, err
		}
		for pid := range all {
			g.others = append(g.others, pid)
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
	if g.lock, err = net.FileConn(own); err != nil {
		return nil, err
	}
	if _, err := unix.FcntlInt(uintptr(pair[1]), unix.F_SETFD, 0); err != nil { // the guard keeps it
		g.lock.Close()
		return nil, os.NewSyscallError("fcntl", err)
	}
	g.pid, err = syscall.ForkExec("/proc/self/exe", []string{guardName, strconv.Itoa(pair[1])}, &syscall.ProcAttr{
		Env: environ, Files: []uintptr{0, 1, 2}, Sys: &syscall.SysProcAttr{Setpgid: true},
	})
	if err != nil {
		g.lock.Close()
		return nil, os.NewSyscallError("starting "+guardName, err)
	}
	g.out = gob.NewEncoder(g.lock)
	return g, nil
}

// Close ends the guard. Call it after the keys are released: until then the guard releases them
// if this process is killed.
func (g *Guard) Close() {
	if ended, _ := syscall.Wait4(g.pid, nil, syscall.WNOHANG, nil); ended == 0 {
		syscall.Kill(g.pid, syscall.SIGKILL)
		syscall.Wait4(g.pid, nil, 0, nil)
	}
	g.lock.Close()
}

// Run has the guard run the command, and returns when no process of it is left. ends says
// when the lease ends now. The command gets what comes from caught, and more signals that this
// process gets from now on.
func (g *Guard) Run(job Job, ends func() time.Time, caught chan os.Signal) (Report, error) {
	signals.Add(caught, besides)
	end := bootTimeOf(ends())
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
	waiting := []any{order{job, end}}
	reports := make(chan Report, 1)
	go func() {
		defer close(reports)
		var report Report
		if gob.NewDecoder(g.lock).Decode(&report) == nil {
			reports <- report
		}
	}()
	alarm.set(end - job.Lead/4)
	look := time.NewTicker(min(extensionPoll, job.Lead))
	defer look.Stop()
	for {
		var out chan<- any // nil: nothing waits to be sent
		var first any
		if len(waiting) > 0 {
			out, first = messages, waiting[0]
		}
		select {
		case out <- first:
			waiting = waiting[1:]
		case <-look.C:
			if next := bootTimeOf(ends()); !sameTime(next, end) {
				end = next
				alarm.set(max(end, bootTime()+job.Lead) - job.Lead/4) // if the key is lost, end is now: the guard still needs time to end the command
				waiting = append(waiting, relayed{Ends: end})
			}
		case s := <-caught:
			waiting = append(waiting, relayed{Signal: s.(syscall.Signal), Typed: s == syscall.SIGINT && g.keys.typed()})
		case report, ok := <-reports:
			if !ok {
				return g.killed()
			}
			g.keys.missed = report.Interrupted
			return report, nil
		case <-alarm.rings:
			g.killAll()
			g.warn(fmt.Errorf("the lease of %q is expiring and %s does not answer: it is killed, and CMD with it", job.Key, guardName))
			return Report{LeaseEnded: true}, nil
		}
	}
}

// sameTime compares two readings of when a lease ends: they differ by how long it took
// to read two clocks.
func sameTime(a, b time.Duration) bool { return max(a-b, b-a) < 10*time.Millisecond }

// killed is the end of a command whose guard was killed.
func (g *Guard) killed() (Report, error) {
	g.killAll()
	g.warn(fmt.Errorf("%s was killed, and CMD with it", guardName))
	return Report{Status: syscall.WaitStatus(syscall.SIGKILL)}, nil
}

// killAll kills the guard and everything below it. When the guard has ended,
// the kernel gives what was below it to this process.
func (g *Guard) killAll() {
	for pause := killRepeat; ; pause = min(2*pause, killRepeatMax) {
		signalDescendants(syscall.SIGKILL, g.others, func(processState) bool { return true })
		for {
			if pid, _ := syscall.Wait4(-1, nil, syscall.WNOHANG, nil); pid <= 0 {
				break
			}
		}
		if left, err := descendants(g.others); err == nil && len(left) == 0 {
			return
		}
		time.Sleep(pause)
	}
}
