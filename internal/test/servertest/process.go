package servertest

import (
	"bytes"
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"os"
	"os/exec"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"
)

// Patience bounds every wait for something that must happen. It only ends a test
// that hangs: no result depends on how long anything takes.
const Patience = time.Minute

// Host is where the servers of this process listen. No other package listens on it.
var Host = fmt.Sprintf("127.%d.%d.1", 1+rand.IntN(250), rand.IntN(250))

// Command is ticketing serve with these settings and none of the caller's, on
// free ports of [Host] unless they say otherwise.
func Command(program string, settings ...string) *exec.Cmd {
	cmd := exec.Command(program, "serve")
	cmd.Env = append(Environ("LISTEN_ADDR="+FreeAddr(), "ADMIN_ADDR="+FreeAddr()), settings...)
	return cmd
}

// Environ is what any command of the program needs, and these variables.
func Environ(variables ...string) []string {
	return append([]string{
		"PATH=" + os.Getenv("PATH"), "HOME=" + os.Getenv("HOME"),
		"GORACE=atexit_sleep_ms=0", // a racy build waits for a second otherwise
	}, variables...)
}

// Process is a running server.
type Process struct {
	Cmd    *exec.Cmd
	Client string // address for clients, as the server printed it
	Admin  string // address for HTTP; empty when that is off
	Log    *Log   // what it writes to stderr; empty if the command has a place of its own for it

	ended chan struct{} // closed when the process is gone
	err   error         // of Wait, then
}

// Launch starts a command that becomes a server, and returns when it serves. The
// process ends with this one at the latest.
func Launch(cmd *exec.Cmd) (*Process, error) {
	told := &announcement{done: make(chan struct{})}
	cmd.Stdout = told
	p, err := launch(cmd, func() bool {
		select {
		case <-told.done:
			return true
		default:
			return false
		}
	})
	if err != nil {
		return nil, err
	}
	p.Client, p.Admin = told.client, told.admin
	return p, nil
}

// LaunchAt starts a server of another project, and returns when it accepts
// connections at an address.
func LaunchAt(addr string, cmd *exec.Cmd) (*Process, error) {
	p, err := launch(cmd, func() bool {
		c, err := net.Dial("tcp", addr)
		if err == nil {
			c.Close()
		}
		return err == nil
	})
	if err != nil {
		return nil, err
	}
	p.Client = addr
	return p, nil
}

func launch(cmd *exec.Cmd, serves func() bool) (*Process, error) {
	p := &Process{Cmd: cmd, Log: &Log{}, ended: make(chan struct{})}
	if cmd.Stderr == nil {
		cmd.Stderr = p.Log
	}
	if cmd.SysProcAttr == nil {
		cmd.SysProcAttr = &syscall.SysProcAttr{}
	}
	cmd.SysProcAttr.Pdeathsig = syscall.SIGKILL
	cmd.WaitDelay = 10 * time.Second // for the rest of its stderr, which a child may keep open
	if err := cmd.Start(); err != nil {
		return nil, err
	}
	go func() {
		p.err = cmd.Wait()
		close(p.ended)
	}()
	if !Until(func() bool { return serves() || !p.Running() }) {
		p.Kill()
		return nil, fmt.Errorf("%v does not serve after %v:\n%s", cmd.Args, Patience, p.Log)
	}
	if !serves() {
		<-p.ended
		return nil, &StartError{cmd, p.Log.String()}
	}
	return p, nil
}

var firstPort, ports = rand.Int64N(20_000), new(atomic.Int64)

// FreeAddr returns an address of [Host] that nothing listens on. Neither this function nor the kernel
// gives its port to anyone else, so a server can be started there again and again.
func FreeAddr() string {
	for {
		addr := fmt.Sprint(Host, ":", 10_000+(firstPort+ports.Add(1))%20_000)
		c, err := net.Dial("tcp", addr) // not Listen: a process that starts at this moment inherits the listener for a while
		if err != nil {
			return addr
		}
		c.Close()
	}
}

// StartError says that a server ended before it served.
type StartError struct {
	Cmd *exec.Cmd
	Log string
}

func (e *StartError) Error() string {
	return strings.TrimSpace(fmt.Sprintf("%v ended before it served: %v\n%s", e.Cmd.Args, e.Cmd.ProcessState, e.Log))
}

// announcement reads the addresses that a server prints. That of its clients is
// the last one.
type announcement struct {
	line          strings.Builder
	client, admin string
	done          chan struct{} // closed when both are set
}

func (a *announcement) Write(b []byte) (int, error) {
	for _, c := range b {
		if c != '\n' {
			a.line.WriteByte(c)
			continue
		}
		what, addr, _ := strings.Cut(a.line.String(), " ")
		a.line.Reset()
		switch {
		case a.client != "": // it has said all that is of interest
		case what == "admin":
			a.admin = addr
		case what == "client":
			a.client = addr
			close(a.done)
		}
	}
	return len(b), nil
}

// Pid returns the number of the process.
func (p *Process) Pid() int { return p.Cmd.Process.Pid }

// Signal sends a signal. It fails when the process has ended.
func (p *Process) Signal(s syscall.Signal) error { return p.Cmd.Process.Signal(s) }

// Pause stops processes with SIGSTOP, and returns when none of them runs: signals that
// are sent from then on wait for SIGCONT.
func Pause(t testing.TB, pids ...int) {
	t.Helper()
	for _, pid := range pids {
		if err := syscall.Kill(pid, syscall.SIGSTOP); err != nil {
			t.Fatal(err)
		}
	}
	for _, pid := range pids {
		var stat []byte
		if !Until(func() bool {
			stat, _ = os.ReadFile(fmt.Sprintf("/proc/%d/stat", pid))
			return bytes.Contains(stat, []byte(") T "))
		}) {
			t.Fatalf("SIGSTOP does not stop process %d: %s", pid, stat)
		}
	}
}

// Kill ends the process with SIGKILL and waits until it is gone.
func (p *Process) Kill() {
	_ = p.Cmd.Process.Kill() // it may have ended
	<-p.ended
}

// Ended returns a channel that is closed when the process is gone.
func (p *Process) Ended() <-chan struct{} { return p.ended }

// Running reports whether the process is there.
func (p *Process) Running() bool {
	select {
	case <-p.ended:
		return false
	default:
		return true
	}
}

// ErrHung says that a process did not end.
var ErrHung = errors.New("the process did not end")

// Wait waits until the process ends by itself, and returns what exec.Cmd.Wait
// does; ErrHung if it still runs after a time.
func (p *Process) Wait(within time.Duration) error {
	select {
	case <-p.ended:
		return p.err
	case <-time.After(within):
	}
	if p.Running() {
		return ErrHung
	}
	return p.err
}

// Stop asks the process to end with SIGTERM, and kills it if it still runs after
// a time. It fails when the process had ended before.
func (p *Process) Stop(within time.Duration) error {
	if !p.Running() {
		return fmt.Errorf("%v had ended by itself: %v\n%s", p.Cmd.Args, p.Cmd.ProcessState, p.Log)
	}
	_ = p.Signal(syscall.SIGTERM)
	_ = p.Wait(within)
	p.Kill()
	return nil
}
