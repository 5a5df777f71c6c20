package clustertest

import (
	"os"
	"os/exec"
	"strings"
	"testing"

	"ticketing.example/internal/test/servertest"
)

// The commands of the previous release work with today's server, and the other way round.
func TestUpgradeOfCommands(t *testing.T) {
	previous, present := os.Getenv(previousProgramEnv), servertest.Program(t)
	if previous == "" {
		t.Skip("no previous release was built; run: make upgrade")
	}
	for client, server := range map[string]string{previous: present, present: previous} {
		c := servertest.NewCluster(t, 1, "MAX_HOLD=1h", "AUTH_SECRET=s3cret")
		startWithProgram(t, c.Nodes[0], server)
		n := c.AwaitLeader()
		wantExitAndOutput := func(code int, args, want string) string {
			cmd := exec.Command(client, strings.Fields(args)...)
			cmd.Env = servertest.Environ("TICKETING_ADDR="+n.ClientAddr(), "ADMIN_ADDR="+n.AdminAddr(), "AUTH_SECRET=s3cret")
			out, err := cmd.CombinedOutput()
			if cmd.ProcessState.ExitCode() != code || !strings.Contains(string(out), want) {
				t.Errorf("%s %s: %v, want exit code %d and %q:\n%s", client, args, err, code, want, out)
			}
			return string(out)
		}
		wantExitAndOutput(0, "lock nightly --keep=10m -- echo ran", "ran")
		wantExitAndOutput(10, "acquire nightly --wait=0s", "")
		wantExitAndOutput(0, "keys", "nightly")
		wantExitAndOutput(0, "keys free nightly", "")
		wantExitAndOutput(0, "release nightly "+wantExitAndOutput(0, "acquire nightly", ""), "")
		wantExitAndOutput(0, "lock pool --limit=2 -- echo ran", "ran")
		wantExitAndOutput(0, "lock a --also=b -- echo ran", "ran")
		wantExitAndOutput(0, "status", "")
		wantExitAndOutput(0, "cluster status", "n1")
	}
}
