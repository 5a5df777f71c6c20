package node

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"os/signal"
	"syscall"
	"time"

	"ticketing.example/internal/base/inflight"
	"ticketing.example/loop"
)

// A process with a thread that is stuck on a disk cannot exit, and its sockets stay open. So a node that stops
// closes its ports first (run), and waits for its disk last (releaseDisk). Signals have a goroutine that uses no file.

const (
	// repeatedSignalWindow is how long after the first signal a second one is ignored instead of aborting the
	// drain. GNU timeout sends two.
	repeatedSignalWindow = time.Second

	// abortedDiskWait is how long a member still waits for its disk after a second signal.
	abortedDiskWait = time.Second
)

var errSecondSignal = errors.New("second signal: exiting before the drain completed")

// withSignals calls run on another goroutine, and passes signals on until it returns. A second SIGTERM or SIGINT
// abandons a node that is still starting.
func (n *node) withSignals(run func(stop <-chan os.Signal) error) error {
	// The reader of the log may go away. That must fail the write rather than kill the process.
	signal.Ignore(syscall.SIGPIPE)
	signals := make(chan os.Signal, 8)
	signal.Notify(signals, syscall.SIGTERM, syscall.SIGINT, syscall.SIGHUP)
	defer signal.Stop(signals)

	stop, ended := make(chan os.Signal, 1), make(chan error, 1)
	go func() { ended <- run(stop) }()
	var stopTime time.Time // zero before the first SIGTERM or SIGINT
	for {
		select {
		case err := <-ended:
			return err
		case s := <-signals:
			switch {
			case s == syscall.SIGHUP:
				select {
				case n.hangups <- struct{}{}:
				default:
				}
			case stopTime.IsZero():
				stopTime = time.Now()
				if !n.started.Load() {
					n.log.Info("the node stops once it has started; a second signal exits at once", "signal", s.String(), "data", n.dataDir())
				}
				stop <- s
			case time.Since(stopTime) >= repeatedSignalWindow:
				close(n.aborted)
				if !n.started.Load() {
					return errSecondSignal
				}
				return <-ended
			}
		}
	}
}

func (c *Config) dataDir() string {
	if c.Cluster != nil {
		return c.Cluster.Dir
	}
	return c.State
}

// handleSignals waits until the server returns (ended), the cluster member fails (failed) or a second signal
// arrives. The first signal (stop) starts the drain.
func (n *node) handleSignals(ctx context.Context, drain func(), stop <-chan os.Signal, ended, failed <-chan error) error {
	var memberErr error // the member's loop.ErrStopped, if any
	for {
		select {
		case err := <-ended:
			switch {
			case err != nil:
				return fmt.Errorf("serving: %w", err)
			case ctx.Err() == nil && memberErr != nil:
				return memberErr
			}
			n.log.Info("ended")
			return nil
		case err := <-failed: // unanswered requests can no longer complete, so a drain would be pointless
			// The member has found the server stopped. Either this node was elected just as its drain finished,
			// or the server has failed. ended tells which.
			if errors.Is(err, loop.ErrStopped) {
				memberErr = err
				continue
			}
			return err
		case <-n.aborted:
			return errSecondSignal
		case s := <-stop:
			n.log.Info("draining", "signal", s.String())
			n.systemd.stopping()
			go func() {
				n.transferLeadership()
				// From the drain until the save has finished, no holder can extend its lease.
				if n.state != nil {
					n.state.AwaitDisk()
				}
				drain()
			}()
		}
	}
}

// releaseDisk waits until the node has finished its writes and unlocked its directory, and returns err, the result
// of run. After a second signal it gives up. The directory then stays locked until the process is gone, because a
// write may be in flight.
func (n *node) releaseDisk(err error) error {
	released := n.memberEnded
	if n.state != nil && !errors.Is(err, errSecondSignal) {
		released = make(chan struct{})
		go func() {
			defer close(released)
			n.state.Close()
		}()
	}
	if released == nil {
		return err
	}
	if err != nil { // the caller reports it only after the wait
		defer time.AfterFunc(inflight.HungAfter, func() { n.log.Error("the node has stopped, and waits for its disk", "error", err) }).Stop()
	}
	select {
	case <-released:
		return err
	case <-n.aborted:
	}
	select {
	case <-released:
		return err
	case <-time.After(abortedDiskWait):
		return fmt.Errorf("%w; the disk of %s does not respond, and may hold up the exit", cmp.Or(err, errSecondSignal), n.dataDir())
	}
}
