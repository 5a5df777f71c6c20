package guard

import (
	"syscall"
	"testing"

	"ticketing.example/internal/test/servertest"
)

// killBoth kills ticketing lock and its guard so that neither covers for the other, and waits for the command's end.
func killBoth(t *testing.T, r *servertest.Job, mark string) {
	t.Helper()
	t.Cleanup(func() { // a survivor would keep the job's output open, and hang the test
		for _, pid := range marked(t, mark) {
			syscall.Kill(pid, syscall.SIGKILL)
		}
	})
	guard := guardOf(t, r)
	command := withoutWitness(readChildren(guard))[0]
	servertest.Pause(t, r.Cmd.Process.Pid, guard)
	syscall.Kill(guard, syscall.SIGKILL)
	r.Signal(syscall.SIGKILL)
	hasExited := func() bool { // a container's PID 1 may never reap it
		state, err := readProcess(command)
		return err != nil || state.isZombie()
	}
	if !servertest.Until(hasExited) {
		t.Fatal("the command runs on")
	}
}

// The nested ticketing lock is in the command's group. If it died, its key could pass on while its own job runs.
func TestANestedLockOutlivesBothSupervisors(t *testing.T) {
	t.Parallel()
	s := servertest.Start(t)
	r := lockUp(t, s, nil, "sh", "-c", `(ticketing lock inner --lease=250s -- env JOB="$0" probe signals 1 7; echo "code $?") & wait`, s.Client)
	killBoth(t, r, "JOB="+s.Client)
	job := marked(t, "JOB="+s.Client)
	if len(job) != 1 || !s.Holds("inner") {
		t.Fatalf("the nested job is %v; its key is held: %v", job, s.Holds("inner"))
	}
	syscall.Kill(job[0], syscall.SIGUSR1)
	r.AwaitStdout(0, "code 7\n")
}
