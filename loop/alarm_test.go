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
		p.acquire(1, 0, uint8(250-50*i), key)
		p.want(codec.OpGranted)
		checked := make(chan struct{})
		l.do(func() {
			defer close(checked)
			l.armed = lease.Never
			l.arm()
			want := srv.monotonicBase + int64(min(l.shard.Next(), l.deadlines.Next()))
			if got := l.alarmSpec.Value.Nano(); got != want {
				t.Errorf("the alarm is set %v after the deadline", time.Duration(got-want))
			}
			var before unix.Timespec
			var timer unix.ItimerSpec
			if err := unix.ClockGettime(unix.CLOCK_MONOTONIC, &before); err != nil {
				t.Error(err)
			}
			if err := unix.TimerfdGettime(int(l.alarm), &timer); err != nil {
				t.Error(err)
			}
			if late := timer.Value.Nano() - max(0, want-before.Nano()); late > 0 {
				t.Errorf("the kernel's timer fires %v after the deadline", time.Duration(late))
			}
		})
		<-checked
	}
}
