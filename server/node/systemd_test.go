package node

import (
	"context"
	"fmt"
	"log/slog"
	"net"
	"strings"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"ticketing.example/internal/test/servertest"
	"ticketing.example/loop"
)

// notifySocket is a socket as systemd gives one; its channel has what is told.
func notifySocket(t *testing.T) (string, <-chan string) {
	t.Helper()
	path := servertest.SocketDir(t) + "/notify"
	socket, err := net.ListenUnixgram("unixgram", &net.UnixAddr{Name: path, Net: "unixgram"})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { socket.Close() })
	told := make(chan string, 1000)
	go func() {
		buffer := make([]byte, 4096)
		for {
			n, err := socket.Read(buffer)
			if err != nil {
				return
			}
			told <- string(buffer[:n])
		}
	}()
	return path, told
}

func next(t *testing.T, told <-chan string) string {
	t.Helper()
	select {
	case text := <-told:
		return text
	case <-time.After(waitTimeout):
		t.Fatal("systemd is told nothing")
		return ""
	}
}

func monotonicMicros(t *testing.T) int64 {
	t.Helper()
	var now unix.Timespec
	if err := unix.ClockGettime(unix.CLOCK_MONOTONIC, &now); err != nil {
		t.Fatal(err)
	}
	return now.Nano() / 1000
}

func TestSystemdIsTold(t *testing.T) {
	t.Parallel()
	path, told := notifySocket(t)
	s := start(t, command(t, []string{"NOTIFY_SOCKET=" + path}))
	if got := next(t, told); got != "READY=1" {
		t.Fatalf("told %q, want READY=1", got)
	}
	before := monotonicMicros(t)
	s.Signal(syscall.SIGHUP)
	got := next(t, told)
	var at int64
	if _, err := fmt.Sscanf(got, "RELOADING=1\nMONOTONIC_USEC=%d", &at); err != nil {
		t.Fatalf("told %q: %v", got, err)
	}
	if after := monotonicMicros(t); at < before || at > after {
		t.Errorf("reloading since %d, which is not in %d..%d", at, before, after)
	}
	if got := next(t, told); got != "READY=1" {
		t.Fatalf("told %q, want READY=1 after the reload", got)
	}
	s.Signal(syscall.SIGTERM)
	if got := next(t, told); got != "STOPPING=1" {
		t.Fatalf("told %q, want STOPPING=1", got)
	}
	s.Exits(0)
}

// A reload may overlap the stop. Its READY=1 would make the node seem to run again.
func TestStoppingIsTheLastState(t *testing.T) {
	path, told := notifySocket(t)
	t.Setenv("NOTIFY_SOCKET", path)
	m := newNotifier(slog.New(slog.DiscardHandler))
	m.stopping()
	m.reloading()
	m.ready()
	<-m.sender.Start()
	m.sendNow("end of the test")
	for _, want := range []string{"STOPPING=1", "end of the test"} {
		if got := next(t, told); got != want {
			t.Fatalf("told %q, want %q", got, want)
		}
	}
}

func TestSystemdWatchdog(t *testing.T) {
	t.Parallel()
	path, told := notifySocket(t)
	start(t, command(t, []string{"NOTIFY_SOCKET=" + path, "WATCHDOG_USEC=20000"}))
	beats := 0
	for beats < 5 {
		if got := next(t, told); got == "WATCHDOG=1" {
			beats++
		} else if got != "READY=1" {
			t.Fatalf("told %q", got)
		}
	}
}

// The watchdog is another process's: nothing is to be told.
func TestSystemdWatchdogOfAnother(t *testing.T) {
	t.Parallel()
	path, told := notifySocket(t)
	s := start(t, command(t, []string{"NOTIFY_SOCKET=" + path, "WATCHDOG_USEC=1000", "WATCHDOG_PID=1"}))
	if got := next(t, told); got != "READY=1" {
		t.Fatalf("told %q", got)
	}
	for range 50 {
		s.dial().refused()
	}
	s.Signal(syscall.SIGTERM)
	if got := next(t, told); got != "STOPPING=1" {
		t.Fatalf("told %q, want nothing before STOPPING=1", got)
	}
}

func TestSystemdSocketGone(t *testing.T) {
	t.Parallel()
	s := start(t, command(t, []string{"NOTIFY_SOCKET=" + t.TempDir() + "/none"}))
	s.Logs(0, "cannot notify systemd")
	s.dial().refused()
}

// Signs of life stop as soon as one loop does not answer.
func TestAlive(t *testing.T) {
	const timeout = time.Minute
	for name, c := range map[string]struct {
		ages    []time.Duration
		stopped bool
		want    bool
	}{
		"all just now":      {[]time.Duration{0, 0}, false, true},
		"all in time":       {[]time.Duration{30 * time.Second, 0}, false, true},
		"one hangs":         {[]time.Duration{0, 61 * time.Second}, false, false},
		"all hang":          {[]time.Duration{time.Hour, time.Hour}, false, false},
		"no loops":          {nil, false, false},
		"one never started": {[]time.Duration{0, 1 << 62}, false, false},
		"all have ended":    {[]time.Duration{time.Hour, time.Hour}, true, true},
	} {
		s := snapshotFunc(func(context.Context, int) loop.Snapshot {
			snap := loop.Snapshot{Stopped: c.stopped}
			for _, age := range c.ages {
				snap.Loops = append(snap.Loops, loop.LoopSnapshot{At: time.Now().Add(-age)})
			}
			return snap
		})
		if got := s.alive(context.Background(), timeout); got != c.want {
			t.Errorf("%s: alive is %v, want %v", name, got, c.want)
		}
	}
}

// A hanging loop is logged and systemd hears nothing until it answers again.
func TestWatchdogOfAHangingLoop(t *testing.T) {
	path, told := notifySocket(t)
	t.Setenv("NOTIFY_SOCKET", path)
	t.Setenv("WATCHDOG_USEC", "2000")
	log := &servertest.Log{}
	m := newNotifier(slog.New(slog.NewTextHandler(log, nil)))
	ctx, cancel := context.WithCancel(context.Background())
	ended := make(chan struct{})
	looks := 0
	go func() {
		defer close(ended)
		m.runWatchdog(ctx, func(context.Context, int) loop.Snapshot {
			at := time.Now().Add(time.Hour) // answers, however slow this machine is
			if looks++; looks <= 20 {
				at = time.Time{}
			}
			return loop.Snapshot{Loops: []loop.LoopSnapshot{{At: at}}}
		})
	}()
	if got := next(t, told); got != "WATCHDOG=1" {
		t.Errorf("told %q", got)
	}
	cancel()
	<-ended
	text := log.String()
	if n := strings.Count(text, "an event loop is unresponsive"); n != 20 {
		t.Errorf("hung for 20 beats, logged %d times", n)
	}
}

// A loop that is busy each time it is asked, and answers before it is asked
// again, is no loop that hangs.
func TestWatchdogOfABusyLoop(t *testing.T) {
	path, told := notifySocket(t)
	t.Setenv("NOTIFY_SOCKET", path)
	t.Setenv("WATCHDOG_USEC", "2000000")
	m := newNotifier(slog.New(slog.DiscardHandler))
	ctx, cancel := context.WithCancel(context.Background())
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		at := time.Now()
		m.runWatchdog(ctx, func(context.Context, int) loop.Snapshot {
			snap := loop.Snapshot{Loops: []loop.LoopSnapshot{{At: at}}}
			at = time.Now()
			return snap
		})
	}()
	for range 3 {
		if got := next(t, told); got != "WATCHDOG=1" {
			t.Errorf("told %q", got)
		}
	}
	cancel()
	<-ended
}
