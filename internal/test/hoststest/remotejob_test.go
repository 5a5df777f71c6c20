package hoststest

import (
	"fmt"
	"strings"
	"testing"

	"ticketing.example/internal/test/manual"
	"ticketing.example/internal/test/need"
)

// The recipes for ssh and systemd-run keep a job exclusive however it is stopped, and `lock` around these clients does not.
func TestRemoteJobs(t *testing.T) {
	for _, tool := range []string{"nft", "pgrep", "setpriv", "dbus-daemon"} {
		need.Tool(t, tool)
	}
	h := newJobHost(t)
	ssh := strings.TrimSpace(manual.Blocks(t, "guide/containers.md", "ssh", "sh")[0])
	systemdRun := strings.TrimSpace(manual.Blocks(t, "guide/containers.md", "systemd-run", "sh")[0])

	h.stopJob("deploy", ssh, "cleans-up", "Ctrl-C", "SIGTERM", "SIGKILL", "timeout")
	h.stopJob("deploy", ssh, "killed", "lost-lease")
	h.stopJob("report", systemdRun, "works-on", "Ctrl-C", "SIGTERM", "SIGKILL", "timeout")
	h.stopJob("report", systemdRun, "killed", "lost-lease")

	for _, outer := range []string{"ssh app@web1 ./deploy", "systemd-run --wait --uid=app /home/app/report"} {
		h.stopJob("outer", "ticketing lock outer -- "+outer, "overlap", "Ctrl-C", "SIGTERM", "timeout", "lost-lease")
	}
	h.stopJob("outer", "ticketing lock outer -- ssh -tt app@web1 ./deploy", "overlap", "SIGTERM")

	// A cancelled waiter leaves the queue only with -tt.
	token := h.run("ticketing acquire deploy --lease=250s")
	h.cancelWaiter(ssh)
	h.eventually("ticketing inspect deploy | grep -E '^waiters +0'")
	h.cancelWaiter(strings.Replace(ssh, " -tt", "", 1))
	h.run("ticketing release deploy " + token)
	h.eventually("pgrep --exact observed-job")
}

// newJobHost returns a node of a cluster that is also set up as a client host. It reaches its own sshd as
// web1, so that one script can see both the client and the job.
func newJobHost(t *testing.T) *machine {
	s := newSite(t, first...)
	setUp := blocks(t, "cluster.md", "Three hosts with TLS")
	s.run(setUp[0] + "tar -c prod/client .ssh | ssh root@10.0.0.1 tar -x")
	h := s.hosts[1]
	h.run(addApp + "usermod -p '*' -d /home/app app; install -d -o app /home/app; " + setUp[2])
	h.run(`printf 'Host web1\nHostName 10.0.0.1\n' >.ssh/config`)
	h.put(root+"release/testdata/job.sh", "/home/app/deploy")
	h.put(root+"release/testdata/job.sh", "/home/app/report")
	h.put(root+"release/testdata/stop-job.sh", "/tmp/stop-job.sh")
	return h
}

// stopJob requires the same outcome after each of the stops. stop-job.sh explains both.
func (m *machine) stopJob(key, command, outcome string, stops ...string) {
	m.t.Helper()
	for _, stop := range stops {
		m.run(fmt.Sprintf("cd /tmp; ./stop-job.sh %s '%s' %s %s", key, command, stop, outcome))
	}
}

// cancelWaiter starts a command, and sends it SIGTERM once it waits for the key "deploy".
func (m *machine) cancelWaiter(command string) {
	m.t.Helper()
	m.run("systemd-run --collect --unit=waiter " + command)
	m.eventually("ticketing inspect deploy | grep -E '^waiters +1'")
	m.run("systemctl stop waiter")
}
