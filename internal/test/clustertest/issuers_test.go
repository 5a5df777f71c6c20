package clustertest

import (
	"os"
	"path/filepath"
	"slices"
	"syscall"
	"testing"
	"time"

	"ticketing.example/client"
	"ticketing.example/internal/test/servertest"
)

// On day 60, cert-manager gives its self-signed CA a new key under the same name, and renews the certificates. Running
// nodes keep their old certificates and warn. A restart of all together switches to the new ones, and loses no lock.
func TestACAThatRenewsItself(t *testing.T) {
	t.Parallel()
	const expiry = "ticketing_cluster_certificate_not_after_timestamp_seconds"
	now, c := time.Now(), servertest.NewCluster(t, 3)
	oldEnd, newEnd := now.Add(30*day), now.Add(90*day)
	dirs, settings := map[string]string{}, map[string][]string{}
	publish := func(from, until time.Time) {
		ca := servertest.NewRoot(t, "ticketing-ca", from, until)
		for _, n := range c.Nodes {
			ca.Publish(dirs[n.Name], n.Host, from, until)
		}
	}
	var links []*breakableLink
	for _, n := range c.Nodes {
		link, listen := startBreakableLink(t, n)
		links, dirs[n.Name] = append(links, link), t.TempDir()
		settings[n.Name] = append(peerTLSSettings(c, dirs[n.Name]), listen)
	}
	publish(now.Add(-60*day), oldEnd)
	for _, n := range c.Nodes {
		n.Start(settings[n.Name]...)
	}
	c.AwaitLeader()
	cl := newClient(t, c)
	held := mustAcquire(t, cl, "held", client.Lease(250*time.Second))

	publish(now, newEnd)
	for _, link := range links {
		link.closeConns()
	}
	mustAcquire(t, cl, "reconnected")
	for _, n := range c.Nodes {
		n.Logs(0, "not from a CA that the node read at startup")
		n.AwaitMetric(expiry, float64(oldEnd.Unix()))
	}
	awaitStatusWarning(t, c, c.Nodes[0], `\nn1, n2, n3: .* not from a CA that the node read at startup.* keeps .*restart them together`)

	restarted := c.Nodes[2]
	restarted.Kill()
	restarted.Start(settings[restarted.Name]...).Logs(0, "restart them together")
	awaitStatusWarning(t, c, restarted, `\nn1, n2: the peer certificate is not from a CA that n3 read at startup.*restart them together`)
	awaitStatusWarning(t, c, c.Nodes[0], `\nn3: the peer certificate is not from a CA that n1 read at startup`)
	mustAcquire(t, cl, "two-of-three")

	for _, n := range c.Nodes {
		servertest.Run(t, 0, "reload", "--admin-addr="+n.AdminAddr())
	}
	for _, n := range c.Nodes {
		n.Signal(syscall.SIGTERM)
	}
	for _, n := range c.Nodes {
		n.Exits(0)
		n.Start(settings[n.Name]...)
	}
	c.AwaitLeader()
	mustRelease(t, held)
	for _, n := range c.Nodes {
		n.AwaitMetric(expiry, float64(newEnd.Unix()))
		c.Until("the warnings are gone", func() bool { return n.Status().CertificateWarnings == nil })
	}
}

// Each node has a CA of its own. That of n1 is replaced in the file of n2 alone, so n1 needs no restart.
func TestAMemberThatTrustsOnlyTheNewCA(t *testing.T) {
	t.Parallel()
	from, until := time.Now().Add(-day), time.Now().Add(90*day)
	c := servertest.NewCluster(t, 2)
	one, two, dirOne, dirTwo := c.Nodes[0], c.Nodes[1], t.TempDir(), t.TempDir()
	trustBoth := func() string {
		path := filepath.Join(t.TempDir(), "both.crt")
		if err := os.WriteFile(path, slices.Concat(mustReadFileIn(t, dirOne, "ca.crt"), mustReadFileIn(t, dirTwo, "ca.crt")), 0o600); err != nil {
			t.Fatal(err)
		}
		return "CLUSTER_TLS_CA_FILE=" + path
	}
	servertest.NewRoot(t, "one", from, until).Publish(dirOne, one.Host, from, until)
	servertest.NewRoot(t, "two", from, until).Publish(dirTwo, two.Host, from, until)
	one.Start(append(peerTLSSettings(c, dirOne), trustBoth())...)
	trustOld := trustBoth()
	two.Start(append(peerTLSSettings(c, dirTwo), trustOld)...)
	c.AwaitLeader()

	servertest.NewRoot(t, "one", from, until).Publish(dirOne, one.Host, from, until)
	two.Kill()
	two.Start(append(peerTLSSettings(c, dirTwo), trustBoth())...)
	c.AwaitLeader()
	mustAcquire(t, newClient(t, c), "k")

	// That refusal is not final: n1 returns to its kept certificate for a member that trusts only the old CA.
	two.Kill()
	two.Start(append(peerTLSSettings(c, dirTwo), trustOld)...)
	c.AwaitLeader()
	mustAcquire(t, newClient(t, c), "again")
}
