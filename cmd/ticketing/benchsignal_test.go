package main

import (
	"encoding/json"
	"os"
	"os/exec"
	"os/signal"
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
			servertest.Conclusive(t, func() bool {
				patience := bench.Defaults().Patience
				s := start(t, nil)
				r := servertest.StartJob(t, servertest.ClientCommand(s, nil, "bench", "--duration=4s", "--warmup=0s", "--wait=0s", "--rate=1000", "--pipeline=1"))
				r.AwaitStderr("1.0 of 4 s, ")
				silentSince := time.Now()
				servertest.Pause(t, s.Pid()) // so that requests are in flight
				r.AwaitStderr(line)
				_, lastSecond, isOver := strings.Cut(r.Err.String(), "4.0 of 4 s, ")
				if isOver && !strings.HasPrefix(lastSecond, "0 attempts/s") {
					return false // the server stopped late, so the drain may have nothing to wait for
				}
				if time.Since(silentSince) > patience-2*time.Second {
					return false // bench may give up on the server before it is stopped itself
				}
				servertest.Pause(t, r.Cmd.Process.Pid)
				s.Signal(syscall.SIGCONT)
				time.Sleep(patience + time.Second) // any longer pause does as well
				r.Signal(syscall.SIGCONT)
				stdout, _ := r.Exits(exitOK)
				if want := "bench itself was paused for "; !strings.Contains(stdout, want) {
					t.Errorf("the result lacks %q:\n%s", want, stdout)
				}
				return true
			})
		})
	}
}

// A closed terminal and timeout(1) end a run with its result, although each may send its signal twice.
func TestBenchKeepsItsResult(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		command, running, stalled string
		signal                    syscall.Signal
	}{
		"hangup":            {"bench --duration=10m --warmup=0s", " of 600 s, ", ", 0 attempts/s", syscall.SIGHUP},
		"timeout":           {"bench --duration=10m --warmup=0s", " of 600 s, ", ", 0 attempts/s", syscall.SIGTERM},
		"failover, hangup":  {"bench failover --clients=2", rehearsalReady, ", OUTAGE for ", syscall.SIGHUP},
		"failover, timeout": {"bench failover --clients=2", rehearsalReady, ", OUTAGE for ", syscall.SIGTERM},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			if signal.Ignored(c.signal) {
				t.Skipf("bench would inherit that %v is ignored", c.signal)
			}
			servertest.Conclusive(t, func() bool {
				s, path := start(t, []string{"MAX_HOLD=1h"}), t.TempDir()+"/result.json"
				args := append(strings.Fields(c.command), "--rate=100", "--json="+path)
				r := servertest.StartJob(t, servertest.ClientCommand(s, nil, args...))
				r.AwaitStderr(c.running)
				servertest.Pause(t, s.Pid()) // so that the run is still ending when the second signal comes
				defer s.Signal(syscall.SIGCONT)
				r.AwaitStderr(c.stalled)
				firstSignal := time.Now()
				r.Signal(c.signal)
				time.Sleep(repeatWindow / 20) // a repeat within the window, but not so soon that the kernel merges the two
				_ = r.Cmd.Process.Signal(c.signal)
				r.AwaitExit()
				killed := !r.Cmd.ProcessState.Exited()
				if killed && time.Since(firstSignal) >= repeatWindow {
					return false // the repeat may have come after the window, when it must kill
				}
				text, err := os.ReadFile(path)
				if err != nil {
					t.Fatal(err)
				}
				if !json.Valid(text) {
					t.Errorf("bench ended with %v and the result %q, want JSON", r.Cmd.ProcessState, text)
				}
				return true
			})
		})
	}
}

func TestBenchUnderNohup(t *testing.T) {
	t.Parallel()
	plain := servertest.ClientCommand(start(t, nil), nil, "bench", "--duration=2s", "--warmup=0s", "--rate=100", "--json=-")
	cmd := exec.Command("sh", append([]string{"-c", `trap "" HUP; exec "$@"`, "sh", plain.Path}, plain.Args[1:]...)...)
	cmd.Env = plain.Env
	r := servertest.StartJob(t, cmd)
	r.AwaitStderr(" of 2 s, ")
	_ = cmd.Process.Signal(syscall.SIGHUP)
	_, stderr := r.Exits(exitOK)
	if strings.Contains(stderr, "interrupted") {
		t.Errorf("an ignored SIGHUP has interrupted the run:\n%s", stderr)
	}
}
