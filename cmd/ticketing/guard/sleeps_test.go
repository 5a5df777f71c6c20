package guard

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"ticketing.example/internal/test/need"
	"ticketing.example/internal/test/servertest"
)

// Each sleep here, and a --linger of 1h, outlast the test's timeout.
func TestLockDoesNotWaitForOrphanedSleeps(t *testing.T) {
	t.Parallel()
	// The worker fails if the sleep $0 is ended before it has finished.
	const worker = `sh -c 'sleep 0.5; kill -0 $0 && echo finished' $!`
	// Each process of this worker starts the next one, and exits.
	const relay = `s=$!; next() { if [ $1 = 0 ]; then kill -0 $s && echo finished; else next $(($1 - 1)) & fi; }; next 900`
	for name, c := range map[string]struct{ flags, script, stdout string }{
		"a killed loop":             {"--linger=1h", progress, "ready\n"},
		"with --keep":               {"--linger=1h --keep=10m", progress, "ready\n"},
		"the loop dies after CMD":   {"--linger=1h", `(sleep 600 & sleep 0.5) &`, ""},
		"two that ignore SIGTERM":   {"--linger=1h --grace=1m", `trap "" TERM; sleep 600 & sleep 600 &`, ""},
		"--linger is 0":             {"--linger=0s", `sleep 600 & until grep -aq ^sleep /proc/$!/cmdline; do sleep 0.01; done`, ""},
		"a worker finishes first":   {"--linger=1h", "sleep 600 & " + worker + " &", "finished\n"},
		"a worker forks and exits":  {"--linger=1h", "sleep 600 & " + relay, "finished\n"},
		"a shell waits for one":     {"--linger=1h", `sleep 600 & (sleep 0.5 && echo finished) &`, "finished\n"},
		"a pipe's reader waits":     {"--linger=1h", `sleep 600 & s=$!; sleep 0.5 | (cat; kill -0 $s && echo finished) &`, "finished\n"},
		"a script is called sleep":  {"--linger=1h", `mkfifo fifo; ./sleep & sleep 0.5 >fifo &`, "finished\n"},
		"a sleep has its own child": {"--linger=1h", `sleep 600 & (` + worker + ` & exec sleep 1) &`, "finished\n"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := servertest.Start(t)
			args := append(strings.Fields("lock k "+c.flags), "--", "sh", "-c", c.script)
			cmd := servertest.ClientCommand(s, nil, args...)
			cmd.Dir = filepath.Dir(writeSleep(t, "#!/bin/sh\nread line <fifo\necho finished\n"))
			stdout, stderr := servertest.StartJob(t, cmd).Exits(0)
			if stdout != c.stdout {
				t.Errorf("stdout is %q, want %q", stdout, c.stdout)
			}
			if stderr != "" {
				t.Errorf("stderr is %q, want it empty", stderr)
			}
			wantLocked(t, s, strings.Contains(c.flags, "--keep"), "k")
		})
	}
}

// In the images of Red Hat's family, sleep is a script for coreutils, whose part the probe plays here.
func TestLockDoesNotWaitForTheSleepOfRedHat(t *testing.T) {
	t.Parallel()
	probe, err := exec.LookPath("probe")
	need.Require(t, err)
	sleep := writeSleep(t, "#!"+probe+" --coreutils-prog-shebang=sleep\n")
	const script = `"$0" 600 & until grep -aq shebang=sleep /proc/$!/cmdline; do sleep 0.01; done; echo ready`
	_, stderr := lockUp(t, servertest.Start(t), []string{"--linger=30s"}, "sh", "-c", script, sleep).Exits(0)
	if stderr != "" {
		t.Errorf("stderr is %q, want it empty", stderr)
	}
}

// Under an emulator such as QEMU, the arguments of a sleep begin with the emulator's path.
func TestAnOrphanedSleepFailsNoJobWhateverItsArguments(t *testing.T) {
	t.Parallel()
	const script = `(exec -a /usr/bin/qemu sleep 600) & until grep -aq ^/usr/bin/qemu /proc/$!/cmdline; do sleep 0.01; done; echo ready`
	lockUp(t, servertest.Start(t), []string{"--linger=100ms"}, "bash", "-c", script).Exits(0)
}

// Only an orphan is known to hold nobody up.
func TestASleepThatHasAParentIsAWorker(t *testing.T) {
	t.Parallel()
	const script = `sh -c 'sleep 600 & echo ready; exec sleep 600' &`
	lockUp(t, servertest.Start(t), []string{"--linger=1s"}, "sh", "-c", script).Exits(exitOverran)
}

// writeSleep writes a script called sleep, and returns its path.
func writeSleep(t *testing.T, text string) string {
	t.Helper()
	path := t.TempDir() + "/sleep"
	writeFile(t, path, text)
	need.Require(t, os.Chmod(path, 0o700))
	return path
}

// The guard looks for workers right after it has killed the sleeps, which lose their arguments as they exit. A script
// called sleep has none either while it starts, and must not be killed.
func TestASleepWithoutArgumentsIsNeitherAWorkerNorIdle(t *testing.T) {
	t.Parallel()
	sleep := exec.Command("sleep", "600")
	need.Require(t, sleep.Start())
	defer sleep.Wait()
	entry := entryOf(sleep.Process.Pid)
	listed, _ := readDescendant(readProcView(), entry, 0)
	need.Require(t, sleep.Process.Kill())
	_, err := waitid(unix.P_PID, sleep.Process.Pid, unix.WEXITED|unix.WNOWAIT)
	need.Require(t, err)
	if listed.isWorker(entry) {
		t.Error("a sleep that has exited since it was listed is a worker, want none")
	}
	if isIdleSleep(readProcView(), entry) {
		t.Error("a sleep without arguments would be killed early, want it spared")
	}
}

// A stop signal in that second prevents the keep. It may have ended CMD first, as in `trap "exit 0" TERM; sleep 60 & wait`.
func TestWithKeepAnOrphanedSleepLingersForASecond(t *testing.T) {
	t.Parallel()
	s := servertest.Start(t)
	begun := time.Now()
	lockUp(t, s, []string{"--keep=10m", "--linger=1h"}, "sh", "-c", progress).Exits(0)
	if took := time.Since(begun); took < time.Second {
		t.Errorf("lock has exited after %v, want at least 1s", took)
	}
}

func TestASleepLingersIfItIsADaemonOrOfAnotherUser(t *testing.T) {
	t.Parallel()
	for name, prefix := range map[string]string{"a daemon": "setsid ", "another user": asOtherUser} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			if out, err := exec.Command("sh", "-c", prefix+"true").CombinedOutput(); err != nil {
				need.Missing(t, "cannot run %strue: %s", prefix, out)
			}
			script := prefix + `sleep 600 & until grep -aq ^sleep /proc/$!/cmdline; do sleep 0.01; done; echo ready`
			_, stderr := lockUp(t, servertest.Start(t), []string{"--linger=500ms"}, "sh", "-c", script).Exits(0)
			if want := "left running: sleep["; !strings.Contains(stderr, want) {
				t.Errorf("stderr is %q, want %q in it", stderr, want)
			}
		})
	}
}
