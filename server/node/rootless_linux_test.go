package node

import (
	"os"
	"os/exec"
	"strings"
	"syscall"
	"testing"

	"ticketing.example/internal/test/need"
	"ticketing.example/internal/test/servertest"
)

// Rootless Podman maps its user to root, and forwards a published port through a socket of that user.
func TestRootOfARootlessContainerCountsAsAnotherHost(t *testing.T) {
	const podmanUser, firstSubordinate, imageUser = 61000, 100000, 65532
	if os.Geteuid() != 0 {
		need.Missing(t, "only root can map several users")
	}
	need.Require(t, servertest.CanIsolate())
	curl := need.Tool(t, "curl")
	cmd := command(t, []string{"AUTH_SECRET=correct-horse", "STATE_DIR="})
	program, err := os.Open(cmd.Path) // other users may be unable to search its directory
	if err != nil {
		t.Fatal(err)
	}
	defer program.Close()
	users := []syscall.SysProcIDMap{{ContainerID: 0, HostID: podmanUser, Size: 1}, {ContainerID: 1, HostID: firstSubordinate, Size: 65536}}
	cmd.Path, cmd.ExtraFiles = "/proc/self/fd/3", []*os.File{program}
	cmd.SysProcAttr = &syscall.SysProcAttr{
		Cloneflags: syscall.CLONE_NEWUSER, UidMappings: users, GidMappings: users,
		Credential: &syscall.Credential{Uid: imageUser, Gid: imageUser, NoSetGroups: true},
	}
	s := start(t, cmd)

	for _, c := range []struct {
		caller string
		user   uint32
		want   string
	}{
		{"the forwarder", podmanUser, "401"},
		{"podman exec", firstSubordinate + imageUser - 1, "200"},
	} {
		for _, request := range [][]string{{"http://" + s.Admin + "/keys"}, {"http://" + s.Admin + "/resume", "--json", "{}"}} {
			call := exec.Command(curl, append([]string{"-qs", "--noproxy", "*", "-w", "%{http_code}"}, request...)...)
			call.SysProcAttr = &syscall.SysProcAttr{Credential: &syscall.Credential{Uid: c.user, Gid: c.user}}
			out, err := call.Output()
			if err != nil || !strings.HasSuffix(string(out), c.want) {
				t.Errorf("%s asks for %s: got %s (error: %v), want the status %s", c.caller, request[0], out, err, c.want)
			}
		}
	}
}
