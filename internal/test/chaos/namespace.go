package chaos

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"runtime"
	"syscall"

	"ticketing.example/internal/test/servertest"
)

// insideVariable carries the Config to the process inside the namespaces.
const insideVariable = "CHAOS_JOB"

// ErrFound means that a run found violations.
var ErrFound = errors.New("violations were found")

// exitFound is the exit code by which the process inside reports ErrFound.
const exitFound = 3

// Enter does a run in new namespaces, by executing this program again. The program's
// main must call [Inside] first. Nothing started there outlives the call. The run's
// output goes to out.
func Enter(ctx context.Context, cfg Config, out io.Writer) error {
	text, err := json.Marshal(cfg)
	if err != nil {
		return err
	}
	cmd := exec.CommandContext(ctx, "/proc/self/exe")
	cmd.Env = append(os.Environ(), insideVariable+"="+string(text))
	cmd.Stdout, cmd.Stderr = out, out
	cmd.Cancel = func() error { return cmd.Process.Signal(syscall.SIGTERM) }
	cmd.SysProcAttr = servertest.Isolated()
	// Pdeathsig fires when the thread that started the child exits, so keep that thread.
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	err = cmd.Run()
	if exit, ok := errors.AsType[*exec.ExitError](err); ok && exit.ExitCode() == exitFound {
		return ErrFound
	}
	return err
}

// Missing returns what this machine lacks for a run, or nil.
func Missing() error {
	for _, tool := range []string{"nft", "ss", "strace"} {
		if _, err := exec.LookPath(tool); err != nil {
			return fmt.Errorf("%s is not installed", tool)
		}
	}
	return servertest.CanIsolate()
}

// Inside does the run and exits if this process was started by [Enter]. Otherwise it returns.
func Inside() {
	text, ok := os.LookupEnv(insideVariable)
	if !ok {
		return
	}
	os.Unsetenv(insideVariable)
	switch err := inside(text); {
	case errors.Is(err, ErrFound):
		os.Exit(exitFound)
	case err != nil:
		fmt.Fprintln(os.Stderr, "chaos:", err)
		os.Exit(1)
	}
	os.Exit(0)
}

func inside(text string) error {
	var cfg Config
	if err := json.Unmarshal([]byte(text), &cfg); err != nil {
		return err
	}
	if err := servertest.SetUpNamespaces(); err != nil {
		return err
	}
	if err := servertest.MountProc(); err != nil {
		return err
	}
	ctx, stop := signalContext()
	defer stop()
	return cfg.run(ctx, os.Stdout)
}
