package prepare

import (
	"errors"
	"os"
	"os/exec"
	"syscall"
	"testing"

	"ticketing.example/internal/test/need"
	"ticketing.example/internal/test/servertest"
)

// A fault does not show that the file system has no locks. The test runs itself with a flock that fails.
func TestLockFailsOnAnIOError(t *testing.T) {
	if dir := os.Getenv("TEST_FAULTY_DIR"); dir != "" {
		if _, err := Lock(dir); !errors.Is(err, syscall.EIO) {
			t.Errorf("Lock returns %v, want %v", err, syscall.EIO)
		}
		return
	}
	need.Slow(t)
	need.Tool(t, "strace")
	cmd := exec.Command(os.Args[0], "-test.run=^"+t.Name()+"$")
	cmd.Env = append(os.Environ(), "TEST_FAULTY_DIR="+t.TempDir())
	if out, err := servertest.WithRefusedCall(cmd, "flock", "EIO").CombinedOutput(); err != nil {
		t.Errorf("%v:\n%s", err, out)
	}
}
