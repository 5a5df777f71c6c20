package clustertest

import (
	"encoding/json"
	"fmt"
	"io"
	"os/exec"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"

	"ticketing.example/internal/api"
	"ticketing.example/internal/test/need"
	"ticketing.example/internal/test/servertest"
)

// Helpers for scheduled jobs under `ticketing lock`.

// cron starts jobs as the cron recipe does.
type cron struct {
	t             *testing.T
	program, addr string
}

func newCron(t *testing.T, addr string) cron { return cron{t, servertest.Program(t), addr} }

// command returns `ticketing lock` for a shell script. flags begins with the key, and may override the recipe's.
func (c cron) command(flags, script string) *exec.Cmd {
	args := slices.Concat([]string{"lock", "--addr=" + c.addr, "--keep=10m", "--wait=0s", "-E0"}, strings.Fields(flags), []string{"--", "sh", "-c", script})
	cmd := exec.Command(c.program, args...)
	cmd.Env = servertest.Environ()
	return cmd
}

// start starts a job that prints "ran".
func (c cron) start(flags string) *servertest.Job {
	return servertest.StartJob(c.t, c.command(flags, "echo ran"))
}

func (c cron) run(flags, script string, code int) {
	c.t.Helper()
	servertest.StartJob(c.t, c.command(flags, script)).Exits(code)
}

// wantRun expects that a job of start exits 0, and has run or was skipped.
func (c cron) wantRun(job *servertest.Job, want bool) {
	c.t.Helper()
	if out, _ := job.Exits(0); (out == "ran\n") != want {
		c.t.Errorf("%q has run: %v, want %v", job.Cmd.Args[1:], !want, want)
	}
}

// runner is a job that works until the test ends it.
type runner struct {
	*servertest.Job
	t     *testing.T
	input io.Writer
	pids  []int // of lock and its guard
}

func (c cron) startRunner(flags string) runner {
	c.t.Helper()
	cmd := c.command(flags, "echo $PPID ready; read code; exit $code")
	input, err := cmd.StdinPipe()
	need.Require(c.t, err)
	job := servertest.StartJob(c.t, cmd)
	job.AwaitStdout(0, "ready\n")
	guard, err := strconv.Atoi(strings.Fields(job.Out.String())[0])
	need.Require(c.t, err)
	c.t.Cleanup(func() { input.Close() })
	return runner{job, c.t, input, []int{cmd.Process.Pid, guard}}
}

// endWork makes CMD exit.
func (r runner) endWork(code int) { fmt.Fprintln(r.input, code) }

// kill ends the job together with its guard, as in a container that is killed, so that nothing releases the key.
func (r runner) kill() {
	servertest.Pause(r.t, r.pids...)
	for _, pid := range r.pids {
		need.Require(r.t, syscall.Kill(pid, syscall.SIGKILL))
	}
	r.AwaitExit()
}

// awaitProblems waits until "Needs attention" has exactly these problems, each as its kind and key.
func awaitProblems(t *testing.T, s *servertest.Server, want ...string) {
	t.Helper()
	var got []string
	if !servertest.Until(func() bool {
		var keys api.Keys
		_, body := s.Get("/keys?overview=true")
		if json.Unmarshal([]byte(body), &keys) != nil || keys.Overview == nil {
			return false
		}
		got = nil
		for _, p := range keys.Overview.Problems {
			got = append(got, p.Kind+" "+p.Key)
		}
		return slices.Equal(got, want)
	}) {
		t.Fatalf("the problems are %q, want %q", got, want)
	}
}

// wantAlert checks what TicketingJobUnfinished compares.
func wantAlert(t *testing.T, key string, want bool, servers ...*servertest.Server) {
	t.Helper()
	const series = "ticketing_group_last_run_timestamp_seconds{group=%q,result=%q}"
	var unfinished, kept float64
	for _, s := range servers {
		metrics := s.Metrics()
		unfinished = max(unfinished, metrics[fmt.Sprintf(series, key, "unfinished")])
		kept = max(kept, metrics[fmt.Sprintf(series, key, "kept")])
	}
	if got := unfinished > 0 && unfinished >= kept; got != want {
		t.Errorf("the last unfinished run of %s is at %v, and the last kept one at %v; want an alert: %v", key, unfinished, kept, want)
	}
}
