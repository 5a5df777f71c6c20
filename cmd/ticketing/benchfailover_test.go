package main

import (
	"encoding/json"
	"errors"
	"os"
	"strings"
	"syscall"
	"testing"
	"time"

	"ticketing.example/cmd/ticketing/failover"
	"ticketing.example/internal/test/servertest"
)

const rehearsalReady = "Now stop, restart or cut off a node."

func rehearse(t *testing.T, s *servertest.Server, flags ...string) *servertest.Job {
	return servertest.StartJob(t, servertest.ClientCommand(s, nil, append([]string{"bench", "failover", "--clients=6"}, flags...)...))
}

// exitsSaying checks a job's exit code, and that its stdout or stderr has each text.
func exitsSaying(t *testing.T, job *servertest.Job, code int, texts ...string) {
	t.Helper()
	stdout, stderr := job.Exits(code)
	for _, text := range texts {
		if !strings.Contains(stdout+stderr, text) {
			t.Errorf("the output lacks %q", text)
		}
	}
}

func TestFailoverThroughAPlannedRestart(t *testing.T) {
	t.Parallel()
	s := start(t, []string{"MAX_HOLD=1h", "STATE_DIR=" + t.TempDir()})
	job := rehearse(t, s, "--json=-", "--key-prefix="+strings.Repeat("k", failover.MaxKeyPrefix))
	job.AwaitStderr(rehearsalReady)
	s.Signal(syscall.SIGTERM)
	s.Exits(0)
	s = s.Restart()
	job.AwaitStderr("outage at ")
	job.Signal(syscall.SIGTERM)
	stdout, _ := job.Exits(0)
	var result struct {
		LeasesLost json.Number `json:"leases_lost"`
		Outages    []struct{ Seconds float64 }
	}
	if err := json.Unmarshal([]byte(stdout), &result); err != nil {
		t.Fatal(err)
	}
	if result.LeasesLost != "0" {
		t.Errorf("leases_lost is %q, want 0", result.LeasesLost)
	}
	if len(result.Outages) == 0 {
		t.Fatal("the result lists no outage, want one for the restart")
	}
	if got := result.Outages[0].Seconds; got <= 0 {
		t.Errorf("the first outage lasted %v s, want more than 0", got)
	}
	s.AwaitMetric("ticketing_keys", 0)
}

// No holder has renewed since the crash, so the server answers each release with "not held".
func TestFailoverLosesNoLeaseInThePauseAfterACrash(t *testing.T) {
	t.Parallel()
	s := start(t, []string{"MAX_HOLD=1h", "STATE_DIR=" + t.TempDir()})
	job := rehearse(t, s, "--lease=250s")
	job.AwaitStderr(rehearsalReady)
	s.CrashHost()
	s.Restart().AwaitMetric("ticketing_waiters", 6)
	job.Signal(syscall.SIGINT)
	exitsSaying(t, job, exitNoSession, "no lease was lost", "verified: ")
}

func TestFailoverFindsARestartThatForgets(t *testing.T) {
	t.Parallel()
	s := start(t, []string{"MAX_HOLD=1h"})
	job := rehearse(t, s)
	job.AwaitStderr(rehearsalReady)
	s.Kill()
	s.Restart()
	job.AwaitStderr("VIOLATIONS")
	job.Signal(syscall.SIGINT)
	exitsSaying(t, job, exitViolations, "two holders: ", "LEASES LOST")
}

func TestFailoverFindsTwoServersBehindABalancer(t *testing.T) {
	t.Parallel()
	servers := []*servertest.Server{start(t, []string{"MAX_HOLD=1h"}), start(t, []string{"MAX_HOLD=1h"})}
	balancer := servertest.Listen(t)
	servertest.Relay(t, balancer, func(n int) servertest.Route { return servertest.Route{Addr: servers[n%2].Client} })
	job := rehearse(t, nil, "--addr="+balancer.Addr().String())
	job.AwaitStderr("VIOLATIONS")
	job.Signal(syscall.SIGINT)
	exitsSaying(t, job, exitViolations, "the server broke its guarantees: ")
}

func TestPausedFailoverBlamesNoServer(t *testing.T) {
	t.Parallel()
	job := rehearse(t, start(t, []string{"MAX_HOLD=1h"}), "--lease=2s")
	job.AwaitStderr(rehearsalReady)
	servertest.Pause(t, job.Cmd.Process.Pid)
	time.Sleep(2 * time.Second)
	job.Signal(syscall.SIGCONT)
	job.AwaitStderr("6 of 6 locks held, LEASES LOST")
	job.Signal(syscall.SIGINT)
	exitsSaying(t, job, exitLeaseExpired, "verified: ", "or the test was paused")
}

func TestFailoverEndsWithoutService(t *testing.T) {
	t.Parallel()
	s := start(t, []string{"MAX_HOLD=1h"})
	kept, lost := rehearse(t, s), rehearse(t, s, "--lease=2s")
	kept.AwaitStderr(rehearsalReady)
	lost.AwaitStderr(rehearsalReady)
	s.Kill()
	kept.AwaitStderr("OUTAGE for 6 clients")
	kept.Signal(syscall.SIGINT)
	lost.AwaitStderr("LEASES LOST")
	lost.Signal(syscall.SIGINT)
	exitsSaying(t, kept, exitNoSession, "NO SERVICE", "no lease was lost", "verified: ")
	exitsSaying(t, lost, exitLeaseExpired, "NO SERVICE")
}

func TestFailoverNeedsMaxHold(t *testing.T) {
	t.Parallel()
	exitsSaying(t, rehearse(t, start(t, nil, "--max-hold=0s")), exitNoSession, "cannot start: ", "MAX_HOLD=24h")
}

func TestFailoverAsAUser(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	writeFile(t, dir+"/secret", "the-secret-of-the-billing-team")
	writeFile(t, dir+"/access.toml", "[users.billing]\nsecret_file = 'secret'\nprefixes = ['billing/']\n")
	s := start(t, []string{"MAX_HOLD=1h", "ACCESS_FILE=" + dir + "/access.toml"})
	secret := "--secret-file=" + dir + "/secret"
	exitsSaying(t, rehearse(t, s, secret), exitNoSession, "--key-prefix")
	exitsSaying(t, rehearse(t, s, secret, "--key-prefix=billing/", "--duration=1ms"), 0, "verified: ")
}

// In a pipeline, Ctrl-C also ends the reader.
func TestFailoverWritesItsFilesWithoutStdout(t *testing.T) {
	t.Parallel()
	reader, writer, err := os.Pipe()
	if err != nil {
		t.Fatal(err)
	}
	reader.Close()
	defer writer.Close()
	path := t.TempDir() + "/report.html"
	cmd := servertest.ClientCommand(start(t, []string{"MAX_HOLD=1h"}), nil, "bench", "failover", "--clients=1", "--duration=1ms", "--report="+path)
	cmd.Stdout = writer
	servertest.StartJob(t, cmd).AwaitExit()
	page, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	if want := "Verified"; !strings.Contains(string(page), want) {
		t.Errorf("the HTML report lacks %q:\n%s", want, page)
	}
}

func TestFailoverChecksEachAddress(t *testing.T) {
	t.Parallel()
	one, other, down := start(t, []string{"MAX_HOLD=1h"}).Client, start(t, []string{"MAX_HOLD=1h"}).Client, servertest.FreeAddr()
	exitsSaying(t, rehearse(t, nil, "--addr="+one+","+other, "--duration=1ms", "--json=-"), exitViolations,
		"FAILED: the servers are independent", `"independent servers": 1`)
	exitsSaying(t, rehearse(t, nil, "--addr="+down+","+one, "--duration=1ms", "--json=-"), 0,
		"cannot use 1 of 2 addresses", "WARNING: all locks held", down+" was unusable at the start", `"unusable_addrs"`)
}

func TestFailoverFailsEvenIfItsOwnClientsWereLucky(t *testing.T) {
	result := failover.Result{InService: true, Outages: []failover.Outage{{Seconds: 22, LeastLeaseLeft: 0}}}
	err := judgeRehearsal(&result)
	if exit, isExit := errors.AsType[*exitError](err); !isExit || exit.code != exitLeaseExpired {
		t.Errorf("the verdict is %#v, want the exit code %d", err, exitLeaseExpired)
	}
}
