//go:build linux && !plainlock

package guard

import (
	"cmp"
	"context"
	"encoding/gob"
	"errors"
	"fmt"
	"net"
	"os"
	"os/signal"
	"path/filepath"
	"runtime"
	"slices"
	"strconv"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"ticketing.example/internal/signals"
)

// guardName is the name of the guard's process.
//
// The guard has a process group and a name of its own, so that a signal for the
// group of ticketing lock, or for all processes of that name, spares the guard.
const guardName = "lock-guard"

// nonTerminating are signals that do not ask a process to end. ticketing lock only
// passes them on to its command.
var nonTerminating = []syscall.Signal{syscall.SIGCONT, syscall.SIGTSTP, syscall.SIGWINCH}

// IsMain reports whether this process was started as a guard: then it calls Main.
func IsMain() bool { return filepath.Base(os.Args[0]) == guardName }

// Main is what a guard does instead of a command line. Its argument is the number of its
// socket, and not the key: "pkill -f KEY" must not take it for ticketing lock. It uses run to release the keys when
// ticketing lock was killed. Else ticketing lock does that, and then ends this process.
func Main(ctx context.Context, args []string, warn func(error), run func(context.Context, []string) error) error {
	if len(args) != 1 {
		return errors.New(guardName + " is started by ticketing lock alone")
	}
	fd, err := strconv.Atoi(args[0])
	if err != nil {
		return err
	}
	unix.CloseOnExec(fd)
	os.WriteFile("/proc/self/comm", []byte(guardName), 0) // the name that killall looks for
	direct, _ := signals.Catch(slices.Concat(signals.Ending, nonTerminating))
	signals.Catch([]syscall.Signal{syscall.SIGPIPE}) // see lockCmd.Run in cmd/ticketing
	conn, err := net.FileConn(os.NewFile(uintptr(fd), "ticketing lock"))
	if err != nil {
		return err
	}
	in, out := gob.NewDecoder(conn), gob.NewEncoder(conn)
	var job startMessage
	if in.Decode(&job) != nil {
		return nil // the key was not granted
	}
	updates := make(chan updateMessage) // closed when ticketing lock was killed
	go func() {
		defer close(updates)
		for {
			var r updateMessage
			if in.Decode(&r) != nil {
				return
			}
			updates <- r
		}
	}()
	report, err := watchCommand(&job, warn, direct, updates)
	if err != nil {
		return err
	}
	out.Encode(report) // it fails if ticketing lock was killed, which news says
	succeeded := report == Report{Interrupted: report.Interrupted}
	if !awaitLockKilled(updates, job.Expiry) || succeeded && job.Keep {
		return nil
	}
	for _, args := range job.Release {
		err = cmp.Or(err, run(ctx, args))
	}
	return err
}

// awaitLockKilled waits until ticketing lock is killed, or has released the keys and ends this
// process. It reports false if the lease ends first, as when ticketing lock is stopped.
func awaitLockKilled(updates <-chan updateMessage, expiry time.Duration) bool {
	expired := time.After(expiry - bootTime())
	for {
		select {
		case _, more := <-updates:
			if !more {
				return true
			}
		case <-expired:
			return false
		}
	}
}

// watchCommand runs the command and returns when nothing of it is left.
func watchCommand(job *startMessage, warn func(error), direct <-chan os.Signal, updates <-chan updateMessage) (Report, error) {
	if err := adoptOrphans(); err != nil {
		return Report{}, err
	}
	alarm, err := newAlarm()
	if err != nil {
		return Report{}, err
	}
	// The kernel kills the command when the thread that started it ends: this
	// goroutine keeps its thread until the process ends.
	runtime.LockOSThread()
	w := &watcher{warn: warn, job: job, alarm: alarm, updates: updates, direct: direct, tty: openTerminal(os.Getppid())}
	if bootTime() >= job.Expiry-job.Lead {
		warn(fmt.Errorf("the lease of %q expired before CMD started", job.Key))
		return Report{LeaseEnded: true}, nil
	}
	if w.tty.fd >= 0 {
		w.witness.start()
		defer w.witness.finish()
	}
	w.child, err = startChild(job.Path, job.Argv, job.Environ, w.tty)
	if err != nil {
		errno := syscall.EINVAL
		errors.As(err, &errno)
		return Report{Failure: errno}, nil
	}
	w.witness.join(w.child.pid)
	signal.Ignore(syscall.SIGTTOU) // "stty tostop" does not stop a guard that writes to stderr
	return w.run(), nil
}
