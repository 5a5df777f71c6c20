package clustertest

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"ticketing.example/internal/test/servertest"
)

// startJobServer starts a single node that stores its locks, and lists the key job.
func startJobServer(t *testing.T, settings ...string) (*servertest.Server, cron) {
	s := servertest.Start(t, append([]string{"STATE_DIR=" + t.TempDir(), "KEY_GROUPS=job", maxHoldOneDay}, settings...)...)
	return s, newCron(t, s.Client)
}

func restartGracefully(s *servertest.Server) *servertest.Server {
	stopGracefully(s)
	return s.Restart()
}

func TestJobThatHasNoRecordedSuccessRaisesAnAlarm(t *testing.T) {
	t.Parallel()
	log := filepath.Join(t.TempDir(), "history.log")
	s, hosts := startJobServer(t, "HISTORY_LOG="+log)
	hosts.run("job", "exit 1", 1)
	awaitProblems(t, s, "not_kept job")
	hosts.run("job --keep=0s", "true", 0)
	awaitProblems(t, s, "not_kept job")
	wantAlert(t, "job", true, s)

	hosts.run("job", "true", 0)
	awaitProblems(t, s)
	wantAlert(t, "job", false, s)
	s = restartGracefully(s)
	awaitCommandOutput(t, s, "history job", `\nbefore \d{4}-.* kept `)
	awaitCommandOutput(t, s, "keys free job", "is free")

	s = restartGracefully(s)
	hosts.run("job", "exit 1", 1)
	awaitProblems(t, s, "not_kept job")
	wantAlert(t, "job", true, s)

	hosts.run("unlisted", "exit 1", 1)
	awaitCommandOutput(t, s, "history unlisted", "released without a keep")
	stopGracefully(s)
	lines, _ := os.ReadFile(log)
	if got := strings.Count(string(lines), `"unkept":true`); got != 3 {
		t.Errorf("HISTORY_LOG has %d unfinished runs, want 3:\n%s", got, lines)
	}
}

func TestJobThatOutlastsItsKeepTime(t *testing.T) {
	t.Parallel()
	// With the lower MAX_HOLD, the lease is never renewed, and no keep of a second would be accepted at the end.
	for _, maxHold := range []string{maxHoldOneDay, "MAX_HOLD=1s"} {
		s, hosts := startJobServer(t, maxHold)
		hosts.run("job --keep=1s", "sleep 1.1", 0)
		s.AwaitMetric(`ticketing_group_holds_total{group="job",result="kept"}`, 1)
		hosts.run("job --keep=1s", "sleep 1.1; exit 1", 1)
		awaitProblems(t, s, "not_kept job")
		hosts.run("job --keep=1s", "sleep 1.1", 0)
		awaitProblems(t, s)
		wantAlert(t, "job", false, s)
	}
}

func TestNextCallerTakesOverFromADeadRunner(t *testing.T) {
	t.Parallel()
	s, hosts := startJobServer(t)
	const lease = " --lease=12s"
	killedBefore := []string{"before", "a --also=b", "c --also=d --atomic"}
	killedAfter := hosts.startRunner("after" + lease)
	for _, keys := range killedBefore {
		hosts.startRunner(keys + lease).kill()
	}
	s = restartGracefully(s)
	killedAfter.kill()
	silent := hosts.startRunner("silent --lease=22s") // like a host that has died, it closes no connection
	servertest.Pause(t, silent.pids...)
	defer silent.kill()
	hosts.startRunner("job" + lease).kill()

	var callers []*servertest.Job
	for _, flags := range append(killedBefore, "after", "job --wait=1s", "silent --wait=16s") {
		callers = append(callers, hosts.start(flags))
	}
	for _, job := range callers {
		hosts.wantRun(job, true)
	}
	awaitCommandOutput(t, s, "history job", `(?s) kept .* expired without a keep `)
	wantAlert(t, "job", false, s)
}

// The server knows the runner's connection only from a renewal.
func TestRunnerThatIsKilledAfterARenewalAtARestartedServer(t *testing.T) {
	t.Parallel()
	s, hosts := startJobServer(t)
	runner := hosts.startRunner("job --lease=12s")
	s = restartGracefully(s)
	s.AwaitMetric(`ticketing_extensions_total{result="extended"}`, 1)
	runner.kill()
	s.AwaitMetric("ticketing_connections", 0)
	hosts.wantRun(hosts.start("job"), true)
	s.AwaitMetric(`ticketing_group_unfinished_total{group="job"}`, 1)
}

func TestClusterReportsADeadRunner(t *testing.T) {
	t.Parallel()
	c := servertest.NewCluster(t, 3, "KEY_GROUPS=job", maxHoldOneDay)
	leader := c.StartAll().Server
	newCron(t, joinClientAddrs(c)).startRunner("job --lease=5s").kill()
	awaitProblems(t, leader, "not_kept job", "locks_lost job")
	wantAlert(t, "job", true, leader)
}

func TestStopSignalEndsADoubt(t *testing.T) {
	t.Parallel()
	s, hosts := startJobServer(t)
	hosts.startRunner("job").kill()
	s.AwaitMetric("ticketing_connections", 0)
	caller := hosts.start("job")
	s.AwaitMetric("ticketing_waiters", 1)
	caller.Signal(syscall.SIGTERM)
	caller.Exits(128 + int(syscall.SIGTERM))
}

func TestJobThatFinishesInAnOutageIsKept(t *testing.T) {
	t.Parallel()
	s, hosts := startJobServer(t)
	runner := hosts.startRunner("job")
	stopGracefully(s)
	runner.endWork(0)
	time.Sleep(17 * time.Second) // longer than one keep is tried
	s = s.Restart()
	runner.Exits(0)
	hosts.wantRun(hosts.start("job"), false)
	awaitCommandOutput(t, s, "history job", " kept ")
}

func TestSoundProgramsRaiseNoAlarm(t *testing.T) {
	t.Parallel()
	s, hosts := startJobServer(t, "KEY_GROUPS=job,rerun,pool,rate,bare,missing,first")
	runner := hosts.startRunner("job")
	hosts.run("rate --limit=1 --keep=8s", "true", 0)
	var skipping []*servertest.Job
	for _, flags := range []string{"job --wait=1s", "job --wait=7s", "rate --limit=1 --wait=1s", "rate --limit=1 --wait=7s"} {
		skipping = append(skipping, hosts.start(flags))
	}
	hosts.wantRun(hosts.start("first --also=job"), false) // it gives its first key back

	hosts.run("rerun", "true", 0)
	awaitCommandOutput(t, s, "keys free rerun", "is free")
	hosts.run("rerun --keep=0s", "true", 0)
	hosts.run("pool --limit=2", "true", 0)
	hosts.run("pool --limit=2 --keep=0s", "true", 0)
	token := servertest.Run(t, 0, "acquire", "bare", "--addr="+s.Client)
	servertest.Run(t, 0, "release", "bare", strings.TrimSpace(token), "--addr="+s.Client)
	servertest.Run(t, 2, "lock", "missing", "--keep=10m", "--addr="+s.Client, "--", "./no-such-command")

	for _, job := range skipping {
		job.Exits(0)
	}
	awaitProblems(t, s)
	if got := s.Metrics().Sum("ticketing_group_unfinished_total"); got != 0 {
		t.Errorf("%v runs are unfinished, want none", got)
	}
	s.AwaitMetric(`ticketing_group_ungranted_total{group="job",result="skipped"}`, 3)
	runner.endWork(0)
	runner.Exits(0)
}

// When it wakes up, the former leader sees the lease expire that the job is renewing at its successor.
func TestFrozenLeaderGivesNoVerdict(t *testing.T) {
	t.Parallel()
	servertest.Conclusive(t, func() bool {
		c := servertest.NewCluster(t, 3, "KEY_GROUPS=job", maxHoldOneDay)
		frozen := c.StartAll()
		runner := newCron(t, joinClientAddrs(c)).startRunner("job --lease=12s")
		servertest.Pause(t, frozen.Pid())
		time.Sleep(13 * time.Second)
		frozen.Signal(syscall.SIGCONT)
		c.AwaitLeader()
		runner.endWork(0)
		runner.AwaitExit()
		if runner.Cmd.ProcessState.ExitCode() != 0 { // the failover has outlasted the lease
			return false
		}
		for _, n := range c.Nodes {
			n.AwaitMetric(`ticketing_group_unfinished_total{group="job"}`, 0)
			n.AwaitMetric(`ticketing_group_holds_total{group="job",result="lost"}`, 0)
		}
		return true
	})
}

// When it wakes up, the former leader reads the end of a run that has been followed by another at its successor.
func TestFrozenLeaderDoesNotOverruleALaterRun(t *testing.T) {
	t.Parallel()
	for first, second := range map[int]int{0: 1, 1: 0} {
		t.Run(fmt.Sprintf("exit %d, then %d", first, second), func(t *testing.T) {
			t.Parallel()
			c := servertest.NewCluster(t, 3, "KEY_GROUPS=job", maxHoldOneDay)
			frozen := c.StartAll()
			hosts := newCron(t, joinClientAddrs(c))
			runner := hosts.startRunner("job --keep=1s")
			servertest.Pause(t, frozen.Pid())
			runner.endWork(first)
			runner.AwaitExit()
			hosts.run("job --wait=60s", fmt.Sprint("exit ", second), second)
			frozen.Signal(syscall.SIGCONT)
			c.AwaitLeader()
			time.Sleep(time.Second) // nothing shows whether it has read the old request

			var servers []*servertest.Server
			for _, n := range c.Nodes {
				servers = append(servers, n.Server)
			}
			wantAlert(t, "job", second != 0, servers...)
		})
	}
}

func TestJobsWithTheLastRelease(t *testing.T) {
	t.Parallel()
	released, current := servertest.ReleasedProgram(t, servertest.LastRelease), servertest.Program(t)
	for server, program := range map[string]string{released: current, current: released} {
		s := servertest.StartCommand(t, servertest.Command(server, "KEY_GROUPS=job", maxHoldOneDay))
		hosts := cron{t, program, s.Client}
		hosts.run("job --keep=1s --lease=3s", "sleep 1.1", 0)
		runner := hosts.startRunner("job")
		hosts.wantRun(hosts.start("job"), false)
		runner.endWork(0)
		runner.Exits(0)
		hosts.wantRun(hosts.start("job"), false)
		awaitProblems(t, s)
	}
}
