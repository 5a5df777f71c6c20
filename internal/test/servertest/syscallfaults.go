package servertest

import (
	"context"
	"fmt"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"
)

// Hang is a delay that outlasts any test.
const Hang = time.Hour

// SlowDisk delays each sync of the process until end is called. It needs strace, and the right to
// attach to the process. A process can have one disk fault at a time.
func (p *Process) SlowDisk(by time.Duration) (end func(), err error) {
	return p.delayCalls("fsync,fdatasync", by)
}

// SlowWrites is like SlowDisk, but delays each write to the files that are now in dir. Unlike the data
// of a delayed sync, that of a delayed write is lost if the process is killed.
func (p *Process) SlowWrites(dir string, by time.Duration) (end func(), err error) {
	var paths []string
	for _, pattern := range []string{"*", "*/*"} {
		files, _ := filepath.Glob(filepath.Join(dir, pattern)) // a bad pattern matches nothing
		for _, file := range files {
			paths = append(paths, "-P", file)
		}
	}
	if len(paths) == 0 { // strace would delay the writes to sockets too
		return nil, fmt.Errorf("%s has no files", dir)
	}
	return p.delayCalls("write,pwrite64", by, paths...)
}

// HangFiles makes each open and each stat of these paths hang until end is called, as on an NFS mount without its
// server. Like such a call, it also keeps the process from exiting.
func (p *Process) HangFiles(paths ...string) (end func(), err error) {
	var filters []string
	for _, path := range paths {
		filters = append(filters, "-P", path)
	}
	return p.delayCalls("%file", Hang, filters...)
}

// SlowSnapshots is like SlowDisk, but delays only the snapshots of a cluster node whose data is in dir.
func (p *Process) SlowSnapshots(dir string, by time.Duration) (end func(), err error) {
	return p.delayCalls("fsync,fdatasync", by, "-P", filepath.Join(dir, "snap"))
}

// StallingDisk makes the syncs of the process hang for the first part of each period, until end is called.
func (p *Process) StallingDisk(stall, period time.Duration) (end func(), err error) {
	resume, err := p.SlowDisk(Hang)
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithCancel(context.Background())
	sleep := func(d time.Duration) {
		select {
		case <-ctx.Done():
		case <-time.After(d):
		}
	}
	var stalling sync.WaitGroup
	stalling.Go(func() {
		for err := error(nil); err == nil; resume, err = p.SlowDisk(Hang) { // fails if the process has exited
			sleep(stall)
			resume()
			sleep(period - stall)
			if ctx.Err() != nil {
				return
			}
		}
	})
	return func() { cancel(); stalling.Wait() }, nil
}

// FailCalls makes system calls of the process fail with an error such as "ENOMEM", until end is called.
func (p *Process) FailCalls(calls, errno string) (end func(), err error) {
	return p.inject(calls, "error="+errno)
}

// WithFailedCall returns a command like cmd, in which the nth use of a system call on path fails with EIO. strace
// counts the uses of each thread apart.
func WithFailedCall(cmd *exec.Cmd, call, path string, nth int) *exec.Cmd {
	return withFault(cmd, call, fmt.Sprint("error=EIO:when=", nth), path)
}

// WithRefusedCall returns a command like cmd, in which each use of a system call fails with an error such as
// "EACCES". If there are paths, only the calls on those fail.
func WithRefusedCall(cmd *exec.Cmd, call, errno string, paths ...string) *exec.Cmd {
	return withFault(cmd, call, "error="+errno, paths...)
}

func withFault(cmd *exec.Cmd, call, fault string, paths ...string) *exec.Cmd {
	options := []string{"-e", "trace=" + call, "-e", "inject=" + call + ":" + fault}
	for _, path := range paths {
		options = append(options, "-P", path)
	}
	return underStrace(cmd, options...)
}

// WithSlowDisk returns a command like cmd, a Go program, in which each sync is delayed. Unlike [Process.SlowDisk], it
// slows no other system call, so it suits delays of a few milliseconds.
func WithSlowDisk(cmd *exec.Cmd, by time.Duration) *exec.Cmd {
	// strace stops a new thread at every call until the first traced one. Each thread of Go begins with sigaltstack.
	return underStrace(cmd, "--seccomp-bpf", "-e", "trace=fsync,fdatasync,sigaltstack",
		"-e", fmt.Sprint("inject=fsync,fdatasync:delay_enter=", by.Microseconds()))
}

// underStrace returns a command whose process is that of cmd. Its tracer exits with it.
func underStrace(cmd *exec.Cmd, options ...string) *exec.Cmd {
	traced := exec.Command("strace", slices.Concat([]string{"-D", "-f", "-o", "/dev/null"}, options, []string{cmd.Path}, cmd.Args[1:])...)
	traced.Env = cmd.Env
	return traced
}

func (p *Process) delayCalls(calls string, by time.Duration, filters ...string) (end func(), err error) {
	return p.inject(calls, fmt.Sprint("delay_enter=", by.Microseconds()), filters...)
}

func (p *Process) inject(calls, fault string, filters ...string) (end func(), err error) {
	cmd := exec.Command("strace", "-f", "-o", "/dev/null", "-e", "trace="+calls,
		"-e", "inject="+calls+":"+fault, "-p", fmt.Sprint(p.Pid()))
	cmd.Args = append(cmd.Args, filters...)
	said := &Log{}
	cmd.Stderr = said
	tracer, err := launch(cmd, func() bool { return strings.Contains(said.String(), "attached") })
	if err != nil {
		return nil, fmt.Errorf("%w: %s", err, said)
	}
	p.tracer.Store(tracer)
	return tracer.Kill, nil
}

// KillWhileReopening starts a cluster node and kills it when it has truncated a file of its log and
// is about to extend it again. It needs strace.
func KillWhileReopening(node *exec.Cmd, file string) error {
	ctx, cancel := context.WithTimeout(context.Background(), Timeout)
	defer cancel()
	cmd := exec.CommandContext(ctx, "strace", "-f", "-P", file, "-e", "trace=fallocate", "-e", "inject=fallocate:error=EIO:signal=KILL", node.Path, "serve")
	cmd.Env, cmd.SysProcAttr = node.Env, &syscall.SysProcAttr{Setpgid: true}
	cmd.Cancel = func() error { return syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL) }
	if out, err := cmd.CombinedOutput(); !strings.Contains(string(out), "killed by SIGKILL") {
		return fmt.Errorf("the node was not killed: %w: %s", err, out)
	}
	return nil
}
