package main

import (
	"strings"
	"syscall"
	"testing"
	"time"

	"ticketing.example/bench"
	"ticketing.example/internal/test/servertest"
)

// Replies that arrive while bench is stopped, as by Ctrl-Z, are not lost.
func TestBenchStopped(t *testing.T) {
	t.Parallel()
	stopAfter := map[string]string{"in the measurement": "2.0 of 4 s, ", "in the drain": "4.0 of 4 s, "}
	for name, line := range stopAfter {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := start(t, nil)
			r := servertest.StartJob(t, servertest.ClientCommand(s, nil, "bench", "--duration=4s", "--warmup=0s", "--wait=0s", "--rate=1000", "--pipeline=1"))
			r.AwaitStderr("1.0 of 4 s, ")
			s.Signal(syscall.SIGSTOP) // so that requests are in flight
			r.AwaitStderr(line)
			r.Signal(syscall.SIGSTOP)
			s.Signal(syscall.SIGCONT)
			time.Sleep(bench.Defaults().Patience + time.Second)
			r.Signal(syscall.SIGCONT)
			stdout, _ := r.Exits(exitOK)
			if want := "bench itself was paused for "; !strings.Contains(stdout, want) {
				t.Errorf("the result lacks %q:\n%s", want, stdout)
			}
		})
	}
}
