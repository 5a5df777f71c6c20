package servertest

import (
	"context"
	"fmt"
	"os/exec"
	"strings"
	"syscall"
	"time"
)

// SlowDisk delays each sync of the process until end is called. It needs strace, and the right to
// attach to the process.
func (p *Process) SlowDisk(by time.Duration) (end func(), err error) {
	cmd := exec.Command("strace", "-f", "-o", "/dev/null", "-e", "trace=fsync,fdatasync",
		"-e", fmt.Sprint("inject=fsync,fdatasync:delay_enter=", by.Microseconds()), "-p", fmt.Sprint(p.Pid()))
	said := &Log{}
	cmd.Stderr = said
	tracer, err := launch(cmd, func() bool { return strings.Contains(said.String(), "attached") })
	if err != nil {
		return nil, fmt.Errorf("%w: %s", err, said)
	}
	return tracer.Kill, nil
}

// KillWhileReopening starts a cluster node and kills it when it has truncated a file of its log and
// is about to extend it again. It needs strace.
func KillWhileReopening(node *exec.Cmd, file string) error {
	ctx, cancel := context.WithTimeout(context.Background(), Timeout)
	defer cancel()
	cmd := exec.CommandContext(ctx, "strace", "-f", "-P", file, "-e", "trace=fallocate", "-e", "inject=fallocate:error=EIO:signal=KILL", node.Path, "serve")
	cmd.Env, cmd.SysProcAttr = node.Env, &syscall.SysProcAttr{Setpgid: true}
	cmd.Cancel = func() error { return syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL) }
	if out, err := cmd.CombinedOutput(); !strings.Contains(string(out), "killed by SIGKILL") {
		return fmt.Errorf("the node was not killed: %w: %s", err, out)
	}
	return nil
}
