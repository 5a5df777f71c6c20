package clustertest

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"testing"
	"time"

	"ticketing.example/internal/test/manual"
	"ticketing.example/internal/test/servertest"
)

// While reads of the certificate files hang, all nodes warn of it. Handshakes, probes and metrics go on, and threads do
// not pile up.
func TestHungPeerCertificates(t *testing.T) {
	t.Parallel()
	now, c := time.Now(), servertest.NewCluster(t, 3)
	ca := servertest.NewRoot(t, "ca", now.Add(-day), now.Add(900*day))
	var links []*breakableLink
	var files []string
	for _, n := range c.Nodes {
		dir := t.TempDir()
		ca.Publish(dir, n.Host, now.Add(-day), now.Add(90*day))
		link, listen := startBreakableLink(t, n)
		links, files = append(links, link), append(files, dir+"/tls.crt")
		n.Start(append(peerTLSSettings(c, dir), listen)...)
	}
	c.AwaitLeader()

	ends := []func(){hangFiles(t, c.Nodes[0], files[0])}
	for _, n := range c.Nodes {
		awaitStatusWarning(t, c, n, `\nn1: reading `+regexp.QuoteMeta(files[0])+` has hung for \d+s`)
	}
	c.Nodes[0].Logs(0, "file="+files[0])
	_, quoted, _ := strings.Cut(manual.Page(t, "operating/certificates.md"), "has hung for 12s")
	advice, _, _ := strings.Cut(quoted, "\n")
	awaitStatusWarning(t, c, c.Nodes[1], `has hung for \d+s`+regexp.QuoteMeta(advice)+`\n`)
	if out, _ := servertest.Output(t, "health", "--admin-addr="+c.Nodes[0].AdminAddr()); strings.Count(out, files[0]) != 1 {
		t.Errorf("the file is not named once:\n%s", out)
	}

	// All files hang, and every connection needs a new handshake.
	ends = append(ends, hangFiles(t, c.Nodes[1], files[1]), hangFiles(t, c.Nodes[2], files[2]))
	for _, link := range links {
		link.closeConns()
	}
	mustAcquire(t, newClient(t, c), "reconnected")
	const probes = 30
	for _, n := range c.Nodes {
		threads := n.Threads()
		for range probes {
			awaitReadiness(c, n, 200, "")
		}
		n.AwaitMetric("ticketing_cluster_certificate_not_after_timestamp_seconds", float64(now.Add(90*day).Unix()))
		if after := n.Threads(); after > threads+probes/3 {
			t.Errorf("%s: %d threads became %d", n.Name, threads, after)
		}
	}

	for _, end := range ends {
		end()
	}
	c.Until("the warnings are gone", func() bool { return c.Nodes[1].Status().CertificateWarnings == nil })
}

// A node that stops while its disk hangs closes its sockets, logs why it cannot exit, and keeps its directory locked.
// The others go on granting.
func TestStopWithAHungDisk(t *testing.T) {
	t.Parallel()
	for _, then := range []string{"the disk returns", "a second signal", "removal"} {
		t.Run(then, func(t *testing.T) {
			t.Parallel()
			c := servertest.NewCluster(t, 3)
			for _, n := range c.Nodes {
				n.Start("HTTP_ADDR="+servertest.FreeAddr(), "V3_ADDR="+servertest.FreeAddr())
			}
			n, cl := c.AwaitLeader(), newClient(t, c)
			if then == "removal" {
				n = c.Follower(n)
			}
			end := delaySyncs(t, n, servertest.Hang)
			mustAcquire(t, cl, "written-by-two")
			if then == "removal" {
				c.Run("remove", n.Name)
			} else {
				n.Signal(syscall.SIGTERM)
			}
			c.Until("all sockets are closed", func() bool { return n.Sockets() == 0 })
			n.Logs(n.Logs(0, "file="+n.Data), "cannot exit")
			if then == "removal" {
				n.Logs(0, "was removed from the cluster")
			}
			mustAcquire(t, cl, "granted-by-the-others")
			code := 1
			switch then {
			case "a second signal":
				n.Signal(syscall.SIGTERM)
				n.Logs(0, "ticketing: second signal")
			case "the disk returns":
				code = 0
				fallthrough
			default:
				if log := servertest.Fails(t, 1, n.Command()); !strings.Contains(log, "locked") {
					t.Errorf("a second process on the data directory: %s", log)
				}
			}
			end()
			n.Exits(code)
			if then != "removal" {
				n.Start()
				c.AwaitLeader()
			}
		})
	}
}

// The record of another member's MAX_HOLD holds up the log of this node, but not its hellos.
func TestHungRecordOfMaxHold(t *testing.T) {
	t.Parallel()
	c := startCluster(t, 3, "MAX_HOLD=1h")
	leader := c.AwaitLeader()
	hung := c.Follower(leader)
	var raised *servertest.Node
	for _, n := range c.Nodes {
		if n != leader && n != hung {
			raised = n
		}
	}
	marker := filepath.Join(hung.Data, "max-hold-2h0m0s")
	end := hangFiles(t, hung, marker)
	raised.Kill()
	raised.Start("MAX_HOLD=2h")
	hung.Logs(hung.Logs(0, "file="+hung.Data), "MAX_HOLD")
	raised.Kill()
	hung.Logs(len(hung.Log.String()), `"peer unreachable" node=`+raised.Name)

	// A grant now needs the disk of hung.
	early := servertest.DialRaw(t, leader.ClientAddr())
	early.Acquire(0, 1, "early")
	time.Sleep(time.Second)
	if leader.Status().Keys > 0 {
		t.Error("the log was written before the record")
	}
	end()
	mustAcquire(t, newClient(t, c), "late")
	if _, err := os.Stat(marker); err != nil {
		t.Error(err)
	}
}
