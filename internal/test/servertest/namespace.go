package servertest

import (
	"fmt"
	"os"
	"os/exec"
	"regexp"
	"strings"
	"syscall"
	"testing"

	"golang.org/x/sys/unix"

	"ticketing.example/internal/test/need"
)

// Isolated returns attributes that start a process in new namespaces: a network with
// only a loopback interface, private mounts, and children that die with it. Without root,
// the process becomes root in a user namespace, if the kernel permits that.
func Isolated() *syscall.SysProcAttr {
	attr := &syscall.SysProcAttr{
		Cloneflags: syscall.CLONE_NEWNET | syscall.CLONE_NEWNS | syscall.CLONE_NEWPID,
		Pdeathsig:  syscall.SIGKILL,
	}
	if uid := os.Geteuid(); uid != 0 {
		attr.Cloneflags |= syscall.CLONE_NEWUSER
		attr.UidMappings = []syscall.SysProcIDMap{{ContainerID: 0, HostID: uid, Size: 1}}
		attr.GidMappings = []syscall.SysProcIDMap{{ContainerID: 0, HostID: os.Getegid(), Size: 1}}
	}
	return attr
}

// CanIsolate returns why this machine does not permit [Isolated], or nil.
func CanIsolate() error {
	cmd := exec.Command("/bin/true")
	cmd.SysProcAttr = Isolated()
	if err := cmd.Run(); err != nil {
		return fmt.Errorf("namespaces cannot be made here: %w", err)
	}
	return nil
}

// SetUpNamespaces sets up the namespaces of an [Isolated] process, from inside: it makes the mounts
// private and brings the loopback interface up.
func SetUpNamespaces() error {
	if err := unix.Mount("", "/", "", unix.MS_REC|unix.MS_PRIVATE, ""); err != nil {
		return fmt.Errorf("making mounts private: %w", err)
	}
	fd, err := unix.Socket(unix.AF_INET, unix.SOCK_DGRAM|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		return err
	}
	defer unix.Close(fd)
	lo, err := unix.NewIfreq("lo")
	if err != nil {
		return err
	}
	lo.SetUint16(unix.IFF_UP | unix.IFF_RUNNING)
	if err := unix.IoctlIfreq(fd, unix.SIOCSIFFLAGS, lo); err != nil {
		return fmt.Errorf("bringing lo up: %w", err)
	}
	return nil
}

// MountProc makes /proc show the processes of an [Isolated] process's namespace. Otherwise tests and strace
// would look up their process IDs among those of the host.
func MountProc() error {
	if err := unix.Mount("proc", "/proc", "proc", 0, ""); err != nil {
		return fmt.Errorf("mounting /proc: %w", err)
	}
	return nil
}

// insideVariable says that a test runs in namespaces of its own.
const insideVariable = "TEST_ISOLATED"

// progressLine matches the lines of go test -v that would bury the message of a failure.
var progressLine = regexp.MustCompile(`(?m)^ *(=== (RUN|PAUSE|CONT)|--- PASS:) .*\n`)

// Isolate runs the calling test again in new namespaces. It returns true in that inner run.
// In the outer run it returns false, and the test must then return. The test is skipped where
// namespaces cannot be created.
func Isolate(t *testing.T) (inside bool) {
	t.Helper()
	if os.Getenv(insideVariable) != "" {
		if err := SetUpNamespaces(); err != nil {
			t.Fatal(err)
		}
		need.Require(t, MountProc())
		return true
	}
	need.Slow(t)
	need.Require(t, CanIsolate())
	trackSources() // the go command does not see what the test does inside
	cmd := exec.Command("/proc/self/exe", "-test.run=^"+t.Name()+"$", "-test.v")
	cmd.Env = append(os.Environ(), insideVariable+"=1", "XDG_STATE_HOME="+StateDir(t)) // a server on its usual port has a default STATE_DIR
	cmd.SysProcAttr = Isolated()
	out, err := cmd.CombinedOutput()
	if err != nil {
		t.Errorf("%v\n%s", err, progressLine.ReplaceAll(out, nil))
		return false
	}
	t.Logf("%s", out)
	if _, rest, skipped := strings.Cut(string(out), need.Lacking); skipped {
		reason, _, _ := strings.Cut(rest, "\n")
		need.Missing(t, "%s", reason)
	}
	return false
}
