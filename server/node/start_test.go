package node

import (
	"fmt"
	"os"
	"os/exec"
	"strings"
	"testing"

	"ticketing.example/internal/test/servertest"
)

func TestMain(m *testing.M) {
	servertest.SetParallelism(16)
	os.Exit(m.Run())
}

// waitTimeout bounds every wait for an expected event. No test depends on how long anything takes.
const waitTimeout = servertest.Timeout

// server is a ticketing serve process of a test.
type server struct {
	*servertest.Server
	t *testing.T
}

// command prepares ticketing serve on free ports of loopback, with args behind
// the defaults and no variable but extra ones.
func command(t *testing.T, environ []string, args ...string) *exec.Cmd {
	t.Helper()
	all := append([]string{"serve", "--listen-addr=" + servertest.FreeAddr(), "--admin-addr=" + servertest.FreeAddr()}, args...)
	cmd := exec.Command(servertest.Program(t), all...)
	cmd.Env = servertest.Environ(environ...)
	return cmd
}

// start runs cmd until the test is over.
func start(t *testing.T, cmd *exec.Cmd) *server {
	t.Helper()
	return &server{servertest.StartCommand(t, cmd), t}
}

// dial connects a client, which stays until the test ends.
func (s *server) dial() *conn {
	s.t.Helper()
	return &conn{servertest.DialRaw(s.t, s.Client), s.t}
}

// conn is a client's connection.
type conn struct {
	*servertest.Raw
	t *testing.T
}

// refused sends a frame that no server takes and expects its error: the proof
// that the connection is open and served.
func (c *conn) refused() {
	c.t.Helper()
	fmt.Fprint(c, "?\n")
	if got := c.Line(); got != "Ebad_op" {
		c.t.Fatalf("got %q, want Ebad_op", got)
	}
}

// failsToStart runs cmd, which must end with code before it serves, and with one
// line on stderr.
func failsToStart(t *testing.T, cmd *exec.Cmd, code int) string {
	t.Helper()
	stderr := servertest.Fails(t, code, cmd)
	if strings.Count(stderr, "\n") != 1 {
		t.Fatalf("stderr %q: want one line of error", stderr)
	}
	return stderr
}
