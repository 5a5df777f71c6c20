package guard

import (
	"os/exec"
	"syscall"
	"testing"

	"ticketing.example/internal/test/servertest"
)

func TestTheGroupDiesWithBothSupervisors(t *testing.T) {
	t.Parallel()
	if !servertest.Isolate(t) {
		return
	}
	for name, sandbox := range map[string]string{"own proc": ownProc, "outer proc with hidepid": hidingProc + outerProc} {
		t.Run(name, func(t *testing.T) {
			b := lockInSandbox(t, sandbox, `exec timeout 600 sh -c '
				trap "" HUP TERM IO; trap "echo forwarded" WINCH
				sleep 600 & echo ready; while :; do sleep 0.05; done'`, 0)
			// The guard arms the kill after it has started the command, and before it forwards signals.
			syscall.Kill(b.lock, syscall.SIGWINCH)
			b.AwaitStdout(0, "forwarded\n")
			servertest.Pause(t, b.lock, b.guard) // so that neither covers for the other
			syscall.Kill(b.guard, syscall.SIGKILL)
			syscall.Kill(b.lock, syscall.SIGKILL)
			if !servertest.Until(func() bool { return len(b.living("JOB")) == 0 }) {
				t.Errorf("%v run on", b.living("JOB"))
			}
			if n := len(b.living("BYSTANDER")); n != bystanders {
				t.Errorf("%d of %d bystanders live", n, bystanders)
			}
		})
	}
}

// A process can join the command's group without being its descendant.
func TestAnOrdinaryEndSparesTheGroup(t *testing.T) {
	t.Parallel()
	r := lockUp(t, servertest.Start(t), nil, "probe", "signals", "1", "0")
	command := withoutWitness(readChildren(guardOf(t, r)))[0]
	cmd := exec.Command("cat")
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true, Pgid: command}
	input, err := cmd.StdinPipe()
	if err != nil {
		t.Fatal(err)
	}
	joined := servertest.StartJob(t, cmd)
	syscall.Kill(command, syscall.SIGUSR1)
	r.Exits(0)
	input.Close()
	joined.Exits(0)
}
