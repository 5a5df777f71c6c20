//go:build !portable

package loop

import (
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"ticketing.example/codec"
	"ticketing.example/lease"
)

// The timerfd is set to the next deadline exactly. Lateness on a real clock is measured by
// perf/compare.
func TestAlarmIsSetToTheDeadline(t *testing.T) {
	srv := startServer(t, func(cfg *Config) { cfg.Loops = 1 })
	p, l := dial(t, srv), srv.loops[0]
	for i, key := range []string{"a", "b", "c"} {
		p.sendAcquire(1, 0, uint8(250-50*i), key)
		p.wantReply(codec.OpGranted)
		checked := make(chan struct{})
		l.do(func() {
			defer close(checked)
			l.armed = lease.Never
			l.arm()
			want := int64(srv.alarmStart) + int64(min(l.shard.Next(), l.deadlines.Next())-firstInstant)
			var before, after unix.Timespec
			var timer unix.ItimerSpec
			if err := unix.ClockGettime(unix.CLOCK_MONOTONIC, &before); err != nil {
				t.Error(err)
			}
			if err := unix.TimerfdGettime(l.alarm.FD, &timer); err != nil {
				t.Error(err)
			}
			if err := unix.ClockGettime(unix.CLOCK_MONOTONIC, &after); err != nil {
				t.Error(err)
			}
			if early := want - after.Nano() - timer.Value.Nano(); early > 0 {
				t.Errorf("the kernel's timer fires %v before the deadline", time.Duration(early))
			}
			if late := timer.Value.Nano() - max(0, want-before.Nano()); late > 0 {
				t.Errorf("the kernel's timer fires %v after the deadline", time.Duration(late))
			}
		})
		<-checked
	}
}

// TCP finds a client that is gone without a FIN: it probes after each 15 s of silence, and gives
// up after 60 s without an acknowledgement (§1.9). This test reads the options of a socket that
// is served.
func TestSocketsHaveKeepAliveAndUserTimeout(t *testing.T) {
	srv := startServer(t, func(c *Config) { c.Loops = 1 })
	p := dial(t, srv)
	p.sendRelease(1, "k")
	p.wantReply(codec.OpNotHeld)
	l := srv.loops[0]
	got := runOnLoop(l, func() (got [5]int) {
		for i := range l.slots {
			if s := l.slots[i].session; s != nil {
				for j, o := range [][2]int{
					{unix.SOL_SOCKET, unix.SO_KEEPALIVE}, {unix.IPPROTO_TCP, unix.TCP_KEEPIDLE},
					{unix.IPPROTO_TCP, unix.TCP_KEEPINTVL},
					{unix.IPPROTO_TCP, unix.TCP_USER_TIMEOUT}, {unix.IPPROTO_TCP, unix.TCP_NODELAY},
				} {
					got[j], _ = unix.GetsockoptInt(s.fd, o[0], o[1])
				}
			}
		}
		return got
	})
	if want := [5]int{1, 15, 15, 60000, 1}; got != want {
		t.Errorf("keep-alive, idle, interval, user timeout, no delay: %v, want %v", got, want)
	}
}

// Operators see that the server cannot accept connections.
func TestAcceptErrorsAreCounted(t *testing.T) {
	srv := startServer(t, nil)
	listener, err := srv.listeners[0].SyscallConn()
	if err != nil {
		t.Fatal(err)
	}
	_ = listener.Control(func(fd uintptr) { err = unix.Shutdown(int(fd), unix.SHUT_RD) }) // accept fails from now on
	if err != nil {
		t.Fatal(err)
	}
	awaitTrue(t, "an error is counted", func() bool { return srv.Snapshot(t.Context(), 0).AcceptErrors > 0 })
}
