package node

import (
	"context"
	"fmt"
	"log/slog"
	"time"

	"github.com/coreos/go-systemd/v22/daemon"

	"ticketing.example/internal/base/inflight"
	"ticketing.example/internal/base/sys"
	"ticketing.example/loop"
)

// notifier reports the node's state to systemd (sd_notify). It does nothing unless NOTIFY_SOCKET is set.
type notifier struct {
	log     *slog.Logger
	pending chan string              // states that are not sent yet
	sender  *inflight.Call[struct{}] // sends them in order; it blocks while the socket's queue is full
}

// maxPendingStates bounds the states that wait for a socket that nobody reads.
const maxPendingStates = 64

func newNotifier(log *slog.Logger) notifier {
	m := notifier{log: log, pending: make(chan string, maxPendingStates)}
	stopping := false // final: a reload that overlaps the stop must not report the node as ready again
	m.sender = inflight.NewCall(struct{}{}, func() struct{} {
		for len(m.pending) > 0 {
			if state := <-m.pending; !stopping {
				stopping = state == daemon.SdNotifyStopping
				m.sendNow(state)
			}
		}
		return struct{}{}
	})
	return m
}

func (m notifier) ready()    { m.send(daemon.SdNotifyReady) }
func (m notifier) stopping() { m.send(daemon.SdNotifyStopping) }

// reloading reports the start of a reload; ready reports its completion. Type=notify-reload requires the timestamp.
func (m notifier) reloading() {
	now, err := sys.Monotonic()
	if err != nil {
		m.log.Warn("systemd: reading the monotonic clock", "error", err)
	}
	m.send(fmt.Sprintf("%s\nMONOTONIC_USEC=%d", daemon.SdNotifyReloading, now.Microseconds()))
}

// send reports a state. If systemd does not take it at once, that continues in the background.
func (m notifier) send(state string) {
	select {
	case m.pending <- state:
	default:
		m.log.Warn("cannot notify systemd", "state", state, "error", "it does not read NOTIFY_SOCKET")
	}
	m.sender.Get()
}

func (m notifier) sendNow(state string) {
	if _, err := daemon.SdNotify(false, state); err != nil {
		m.log.Warn("cannot notify systemd", "state", state, "error", err)
	}
}

// runWatchdog pings the systemd watchdog four times per WatchdogSec, until ctx is done. It skips the ping
// while an event loop has not responded for half of WatchdogSec, so that systemd restarts the process. A loop
// that misses only one check still counts as alive, since it responded a quarter of WatchdogSec ago.
func (m notifier) runWatchdog(ctx context.Context, server snapshotFunc) {
	interval, err := daemon.SdWatchdogEnabled(false)
	if err != nil {
		m.log.Warn("systemd: no watchdog", "error", err)
		return
	}
	if interval == 0 {
		return
	}
	beat := time.NewTicker(max(1, interval/4))
	defer beat.Stop()
	for {
		if server.alive(ctx, interval/2) {
			m.sendNow(daemon.SdNotifyWatchdog)
		} else if ctx.Err() == nil {
			m.log.Error("an event loop is unresponsive: skipping the systemd watchdog ping")
		}
		select {
		case <-ctx.Done():
			return
		case <-beat.C:
		}
	}
}

// snapshotFunc is loop.Server.Snapshot, which asks each event loop to publish its statistics.
type snapshotFunc func(ctx context.Context, queues int) loop.Snapshot

// alive requests a snapshot. It reports whether every loop has published within the last timeout, or the
// loops have stopped as planned.
func (s snapshotFunc) alive(ctx context.Context, timeout time.Duration) bool {
	since := time.Now().Add(-timeout)
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	snap := s(ctx, 0) // 0: list no wait queues
	for i := range snap.Loops {
		if snap.Loops[i].At.Before(since) {
			return snap.Stopped
		}
	}
	return len(snap.Loops) > 0
}
