package recipes

import (
	"fmt"
	"os"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"testing"

	"ticketing.example/internal/test/manual"
	"ticketing.example/internal/test/need"
	"ticketing.example/internal/test/servertest"
)

// tokenOfSlot finds the holder of a slot as an operator does.
func tokenOfSlot(t *testing.T, key, slot string, flags ...string) string {
	t.Helper()
	listed := servertest.Run(t, 0, append([]string{"keys", key}, flags...)...)
	row := regexp.MustCompile(`(?m)^(\d+) +slot ` + slot + ` `).FindStringSubmatch(listed)
	if row == nil {
		t.Fatalf("the slot %s is not listed:\n%s", slot, listed)
	}
	return row[1]
}

// passesABrokenItem breaks one of four databases, and then all. One of the jobs that wait for a repair loses its lock.
func (k *kitchen) passesABrokenItem() {
	k.program("job", "#!/bin/sh\n[ ! -e broken-${1:-$TICKETING_SLOT} ] || exit\n"+
		"until grep -q 'broken 2' log; do sleep 0.1; done # so that the pool fills\necho finished >> log\n")
	var jobs []*servertest.Job
	start := func(count int) {
		for range count {
			cmd := k.command(0)
			cmd.Env = append(cmd.Env, "TICKETING_LEASE=30s") // a job learns of its loss when it renews
			jobs = append(jobs, servertest.StartJob(k, cmd))
			k.Cleanup(func() { syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL) })
		}
	}
	running := func() (count int) {
		for _, job := range jobs {
			select {
			case <-job.Ended:
			default:
				count++
			}
		}
		return count
	}
	awaitRunning := func(want int) {
		k.Helper()
		if !servertest.Until(func() bool { return running() == want }) {
			k.Fatalf("%d jobs run, want %d:\n%s", running(), want, k.log())
		}
	}
	broken := func(db int) string { return fmt.Sprint(k.dir, "/broken-", db) }

	writeFile(k.T, broken(2), "")
	start(12)
	awaitRunning(1)
	k.wants("finished", 11)
	saysWhy := func(j *servertest.Job) bool { return strings.Contains(j.Err.String(), "waiting for database 2") }
	if !slices.ContainsFunc(jobs, saysWhy) {
		k.Errorf("no job has printed that it waits for database 2")
	}

	for db := range 4 {
		writeFile(k.T, broken(db), "")
	}
	start(5)
	k.await("broken 1", 1)
	servertest.Run(k, 0, "keys", "free", "db", tokenOfSlot(k.T, "db", "1"))
	awaitRunning(5)
	k.wants("finished", 11)

	for db := range 4 {
		need.Require(k.T, os.Remove(broken(db)))
	}
	awaitRunning(0)
	k.wants("finished", 16)
	if failed := slices.DeleteFunc(jobs, func(j *servertest.Job) bool { return j.Cmd.ProcessState.Success() }); len(failed) != 1 {
		k.Errorf("%d jobs have failed, want only the one that has lost its lock", len(failed))
	}
}

// snowflake is a generator whose clock is AHEAD by some seconds. An ID is its milliseconds and its worker ID.
const snowflake = `import os, time
class Snowflake:
    def __init__(self, worker_id): self.worker_id = worker_id
    def next_id(self):
        time.sleep(0.002)
        return f"{int((time.time() + float(os.environ['AHEAD'])) * 1000)} slot {self.worker_id}"
def use(new_id): print(new_id, flush=True)
`

// A slot goes from a host whose clock is ahead to another, which then gets the other slot in its next term.
func TestWorkerIDs(t *testing.T) {
	t.Parallel()
	need.Tool(t, "python3")
	program := snowflake + strings.Replace(manual.Blocks(t, "guide/leader-election.md", "Worker IDs", "python")[0], "slots=1024", "slots=2", 1)
	s := servertest.Start(t, "MAX_HOLD=24h")
	admin := "--admin-addr=" + s.Admin
	start := func(ahead string) *servertest.Job {
		cmd := shell(s, `exec python3 -Bc "$PROGRAM"`)
		cmd.Env = append(cmd.Env, "PROGRAM="+program, "PYTHONPATH="+pythonClient, "AHEAD="+ahead)
		return servertest.StartJob(t, cmd)
	}
	holdASlot := func() *servertest.Job {
		return servertest.StartJob(t, shell(s, `exec ticketing lock worker-id --slots=2 --wait=1h -- sh -c 'echo "$TICKETING_SLOT."; exec sleep 600'`))
	}

	other := holdASlot()
	other.AwaitStdout(0, ".")
	first := start("1.9")
	first.AwaitStdout(0, "\n")
	second := start("0")
	s.AwaitMetric("ticketing_waiters", 1)
	first.Signal(syscall.SIGTERM)
	printed, _ := first.Exits(0)
	ids := strings.Split(strings.TrimSpace(printed), "\n")
	last := ids[len(ids)-1]
	second.AwaitStdout(0, "\n")
	next, _, _ := strings.Cut(second.Out.String(), "\n")
	slot := last[len(last)-1:]
	if !strings.HasSuffix(next, "slot "+slot) || next <= last {
		t.Fatalf("the successor's first ID is %q, want one of the same slot after %q", next, last)
	}

	holdASlot()
	s.AwaitMetric("ticketing_waiters", 1)
	servertest.Run(t, 0, "keys", "free", "worker-id", tokenOfSlot(t, "worker-id", slot, admin), admin)
	other.Signal(syscall.SIGTERM)
	second.AwaitStdout(0, "slot "+other.Out.String()[:1])
}
