package recipes

import (
	"os/exec"
	"syscall"
	"testing"

	"ticketing.example/internal/test/need"
	"ticketing.example/internal/test/servertest"
)

// The test stands in for a CI's runner: it gives the step to bash as a file, and cancels it by a signal to that
// process alone.
func TestACancelledCIStep(t *testing.T) {
	t.Parallel()
	need.Tool(t, "bash")
	for _, signal := range []syscall.Signal{syscall.SIGINT, syscall.SIGTERM} {
		k, s := newKitchen(t, nil, "shell"), servertest.Start(t, "MAX_HOLD=1h")
		k.program("deploy", "#!/bin/sh\necho begin >>log\nwhile sleep 0.1; do :; done\n")
		writeFile(t, k.dir+"/step.sh", section(t, "lock-command.md", "In a CI job", "sh"))
		start := func() *servertest.Job {
			cmd := exec.Command("bash", "-e", "step.sh")
			cmd.Dir, cmd.Env = k.dir, servertest.ClientCommand(s, nil).Env
			cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true}
			job := servertest.StartJob(t, cmd)
			t.Cleanup(func() { syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL) })
			return job
		}
		holder := start()
		k.await("begin", 1)
		waiter := start()
		s.AwaitMetric("ticketing_waiters", 1)
		for _, job := range []*servertest.Job{waiter, holder} {
			job.Signal(signal)
			job.AwaitExit()
			s.AwaitMetric("ticketing_waiters", 0)
		}
		k.wants("begin", 1)
		if s.Holds("deploy") {
			t.Errorf("%v: the key stays locked", signal)
		}
	}
}
