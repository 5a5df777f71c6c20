//go:build linux

package main

import (
	"context"
	"os/signal"
	"syscall"
	"time"
)

// repeatWindow is how long a further signal counts as a repeat of the first: timeout(1) signals its command, and then
// its whole process group.
const repeatWindow = time.Second

// untilFirstSignal returns a context that the first SIGINT, SIGTERM or SIGHUP cancels. After repeatWindow, SIGINT and
// SIGTERM kill the process as usual. SIGHUP does not, because a lost ssh connection must not cost the result.
func untilFirstSignal(ctx context.Context) (context.Context, func()) {
	stopHangups := func() {}
	if !signal.Ignored(syscall.SIGHUP) { // under nohup, the run goes on
		ctx, stopHangups = signal.NotifyContext(ctx, syscall.SIGHUP)
	}
	ctx, stop := signal.NotifyContext(ctx, syscall.SIGINT, syscall.SIGTERM)
	context.AfterFunc(ctx, func() { time.AfterFunc(repeatWindow, stop) })
	return ctx, func() {
		stop()
		stopHangups()
	}
}
