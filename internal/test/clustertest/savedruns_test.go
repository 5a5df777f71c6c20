package clustertest

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"ticketing.example/internal/test/need"
	"ticketing.example/internal/test/servertest"
)

// startWithFailedJob starts a single node whose listed job has failed, and returns the file in which it has saved that.
func startWithFailedJob(t *testing.T) (s *servertest.Server, hosts cron, file string) {
	dir := t.TempDir()
	s, hosts = startJobServer(t, "STATE_DIR="+dir)
	hosts.run("job", "exit 1", 1)
	file = filepath.Join(dir, "history.json")
	awaitFile(t, file, `"unfinished"`)
	return s, hosts, file
}

func awaitFile(t *testing.T, path, text string) {
	t.Helper()
	var data []byte
	if !servertest.Until(func() bool {
		data, _ = os.ReadFile(path)
		return strings.Contains(string(data), text)
	}) {
		t.Fatalf("%s has %q, want %q in it", path, data, text)
	}
}

func awaitNoFile(t *testing.T, path string) {
	t.Helper()
	if !servertest.Until(func() bool {
		_, err := os.Stat(path)
		return errors.Is(err, fs.ErrNotExist)
	}) {
		t.Fatalf("%s exists, want it deleted", path)
	}
}

func TestFailedJobStaysInViewAfterARestart(t *testing.T) {
	t.Parallel()
	s, hosts, file := startWithFailedJob(t)
	info, err := os.Stat(file)
	need.Require(t, err)
	if got := info.Mode().Perm(); got != 0o600 {
		t.Errorf("the file has the mode %o, want 600", got)
	}
	s.Kill()
	s = s.Restart("KEY_GROUPS=another,job=1h")
	awaitProblems(t, s, "not_kept job")
	wantAlert(t, "job", true, s)
	awaitCommandOutput(t, s, "history job", `(?s)^events: 1\n.*\njob: latest run .* released without a keep `)

	hosts.run("job --keep=1s", "sleep 1.1", 0)
	s = restartGracefully(s) // only the stop has had time to save that run
	awaitCommandOutput(t, s, "history job", `^events: 2\n`)
	awaitProblems(t, s)
	wantAlert(t, "job", false, s)
}

// The pause covers a short keep, so only memory has its hold.
func TestARebootDuringAKeepBringsNoAlarmBack(t *testing.T) {
	t.Parallel()
	s, hosts, file := startWithFailedJob(t)
	hosts.run("job --keep=200s", "true", 0)
	awaitFile(t, file, `"kept"`)
	s.CrashHost()
	s = s.Restart()
	awaitCommandOutput(t, s, "history job", `^events: 0\n.*\nmost holds`) // no verdict, and not the earlier failure alone
	awaitProblems(t, s)
	wantAlert(t, "job", false, s)
}

func TestUnchangedRunsAreNotSavedAgain(t *testing.T) {
	t.Parallel()
	s, _, file := startWithFailedJob(t)
	need.Require(t, os.WriteFile(file, []byte("untouched"), 0o600))
	stopGracefully(s)
	awaitFile(t, file, "untouched")
}

func TestAlarmDoesNotReturnWhenAKeepEnds(t *testing.T) {
	t.Parallel()
	s, hosts, _ := startWithFailedJob(t)
	hosts.run("job --keep=2s", "true", 0)
	// The sweep comes every 5 s. Between the deadline and the timer, a single answer may still have the alarm.
	var alarms int
	for end := time.Now().Add(3 * time.Second); time.Now().Before(end); time.Sleep(50 * time.Millisecond) {
		if _, body := s.Get("/keys?overview=true"); strings.Contains(body, "not_kept") {
			alarms++
		}
	}
	if alarms > 1 {
		t.Errorf("%d answers after the success have the alarm, want at most one", alarms)
	}
}

func TestSavedRunsAreDeletedIfTheyCouldBecomeOutdated(t *testing.T) {
	t.Parallel()
	for _, setting := range []string{"KEY_GROUPS=", "HISTORY=false"} {
		s, _, file := startWithFailedJob(t)
		stopGracefully(s)
		s.Restart(setting)
		awaitNoFile(t, file)
	}
}

func TestAFailedSaveLeavesNoRuns(t *testing.T) {
	t.Parallel()
	s, hosts, file := startWithFailedJob(t)
	need.Require(t, os.MkdirAll(file+".new/in-the-way", 0o700))
	hosts.run("job --keep=1s", "sleep 1.1", 0)
	awaitNoFile(t, file)
	s.Logs(0, "the runs of scheduled jobs cannot be saved")
	need.Require(t, os.RemoveAll(file+".new"))
	awaitFile(t, file, `"ended":"kept"`)
}

// A pipe without a peer blocks each open, as a hung disk does.
func TestNothingWaitsForTheSavedRuns(t *testing.T) {
	t.Parallel()
	for _, name := range []string{"history.json", "history.json.new"} {
		dir := t.TempDir()
		need.Require(t, syscall.Mkfifo(filepath.Join(dir, name), 0o600))
		s, hosts := startJobServer(t, "STATE_DIR="+dir)
		hosts.run("job", "exit 1", 1)
		awaitProblems(t, s, "not_kept job")
		stopGracefully(s)
	}
}

func TestDamagedSavedRunsDoNotStopAStart(t *testing.T) {
	t.Parallel()
	s, _, file := startWithFailedJob(t)
	stopGracefully(s)
	need.Require(t, os.Truncate(file, 0)) // as after a power cut
	s.Restart().Logs(0, "the saved runs of scheduled jobs cannot be read")
	awaitFile(t, file, `"job"`)
}

func TestTheLastReleaseStartsBesideSavedRuns(t *testing.T) {
	t.Parallel()
	released := servertest.ReleasedProgram(t, servertest.LastRelease)
	s, _, file := startWithFailedJob(t)
	stopGracefully(s)
	s = servertest.StartCommand(t, servertest.Command(released, "STATE_DIR="+filepath.Dir(file)))
	newCron(t, s.Client).run("job", "true", 0)

	c := servertest.NewCluster(t, 3, "KEY_GROUPS=job", maxHoldOneDay)
	n := c.Follower(c.StartAll())
	awaitFile(t, filepath.Join(n.Data, "history.json"), `"job"`)
	stopGracefully(n.Server)
	startWithProgram(t, n, released)
	awaitReadiness(c, n, 200, "")
}

func TestFailedJobStaysInViewInACluster(t *testing.T) {
	t.Parallel()
	servertest.Conclusive(t, func() bool {
		c := servertest.NewCluster(t, 3, "KEY_GROUPS=job", maxHoldOneDay)
		first := c.StartAll()
		newCron(t, joinClientAddrs(c)).run("job --wait=30s", "exit 1", 1)
		follower := c.Follower(first)
		stopGracefully(follower.Server)
		if c.AwaitLeader() != first {
			return false
		}
		awaitProblems(t, first.Server, "not_kept job")
		follower.Start()
		c.AwaitLeader()

		stopGracefully(first.Server)
		second := c.AwaitLeader()
		awaitCommandOutput(t, second.Server, "history job", first.Name+".* unreachable")
		c.Until("the overview names the former leader", func() bool {
			_, body := second.Get("/keys?overview=true")
			return strings.Contains(strings.Join(strings.Fields(body), ""), `"missing_history":["`+first.Name+`"]`)
		})
		first.Start()
		awaitProblems(t, second.Server, "not_kept job")
		wantAlert(t, "job", true, first.Server)
		return true
	})
}
