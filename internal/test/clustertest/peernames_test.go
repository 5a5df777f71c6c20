package clustertest

import (
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"net"
	"net/http"
	"strings"
	"testing"
	"time"

	"ticketing.example/client"
	"ticketing.example/cmd/ticketing/failover"
	"ticketing.example/internal/test/manual"
	"ticketing.example/internal/test/servertest"
)

// The line in the refusal of a company's CA is enough to start the cluster, and keeps other certificates out.
func TestAForeignCANeedsPeerNames(t *testing.T) {
	t.Parallel()
	from, until := time.Now().Add(-day), time.Now().Add(90*day)
	company, c := servertest.NewRoot(t, "company", from, until), servertest.NewCluster(t, 3)
	for _, n := range c.Nodes {
		dir := t.TempDir()
		company.Publish(dir, n.Host, from, until)
		settings := peerTLSSettings(c, dir)
		line, files := settings[0], settings[1:]
		if _, stderr := servertest.StartJob(t, n.Command(files...)).Exits(2); !strings.Contains(stderr, " "+line+" ") {
			t.Fatalf("the refusal is %q, want it to have %s", stderr, line)
		}
		n.Start(settings...)
	}
	app := company.Publish(t.TempDir(), "192.0.2.1", from, until)
	dialer := &http.Transport{TLSClientConfig: &tls.Config{InsecureSkipVerify: true, Certificates: []tls.Certificate{app.Certificate}}}
	if response, err := (&http.Client{Transport: dialer}).Get("https://" + c.AwaitLeader().PeerAddr()); err == nil {
		response.Body.Close()
		t.Errorf("the peer port answers an application with %s, want it refused", response.Status)
	}
}

// With one CA for both, CLUSTER_TLS_PEER_NAMES keeps clients' certificates off the peer port. Rolling it out loses no
// lease, and a member's certificate that lacks the name is reported.
func TestOneCAForMembersAndClients(t *testing.T) {
	t.Parallel()
	setting := strings.TrimSpace(manual.Blocks(t, "operating/certificates.md", "Share a CA with clients", "sh")[0])
	_, sharedName, _ := strings.Cut(setting, "=")
	ca := servertest.NewCA(t)
	c := servertest.NewCluster(t, 3, "MAX_HOLD=1h", "CLUSTER_TLS_CA_FILE="+ca.File)
	files := map[*servertest.Node][]string{}
	issue := func(n *servertest.Node, names ...string) {
		cert := ca.Sign(&x509.Certificate{
			Subject: pkix.Name{CommonName: n.Name}, DNSNames: names, IPAddresses: []net.IP{net.ParseIP(n.Host)},
			NotBefore: time.Now().Add(-time.Minute), NotAfter: time.Now().Add(time.Hour),
		})
		files[n] = []string{"CLUSTER_TLS_CERT_FILE=" + cert.CertFile, "CLUSTER_TLS_KEY_FILE=" + cert.KeyFile}
	}
	app := &http.Client{Transport: &http.Transport{
		DisableKeepAlives: true, TLSClientConfig: &tls.Config{RootCAs: ca.Pool, Certificates: []tls.Certificate{ca.Issue("billing").Certificate}},
	}}
	admitsClient := func(n *servertest.Node) bool {
		response, err := app.Get("https://" + n.PeerAddr())
		if err == nil {
			response.Body.Close()
		}
		return err == nil
	}
	for _, n := range c.Nodes {
		issue(n)
		n.Start(files[n]...)
	}
	if !admitsClient(c.AwaitLeader()) {
		t.Fatal("a certificate is refused without the setting")
	}
	_, stop := startRehearsal(t, failover.Config{Client: client.Config{Addrs: c.ClientAddrs()}, Clients: 3, Lease: 30 * time.Second})

	for _, n := range c.Nodes {
		issue(n, sharedName)
	}
	for _, n := range c.Nodes {
		stopGracefully(n.Server)
		n.Start(append(files[n], setting)...)
		c.AwaitLeader()
	}
	first, began := c.Nodes[0], time.Now()
	for range 20 {
		if admitsClient(first) {
			t.Fatal("the peer port accepts a client's certificate")
		}
	}
	first.Logs(0, "billing")
	if lines := strings.Count(first.Log.String(), "billing"); lines > 1+int(time.Since(began).Seconds()/10) {
		t.Errorf("%d lines in the log", lines)
	}

	// The replacement lacks the name at first, and both sides say so.
	c.Run("remove", "n3")
	c.Nodes[2].Kill()
	added := c.Add()
	c.Run("add", added.Name, "--peer="+added.PeerAddr(), "--client="+added.ClientAddr())
	issue(added)
	added.Start(append(files[added], "CLUSTER_JOIN=true", "CLUSTER_PEERS="+servertest.Peers(&first.Member, &added.Member))...)
	added.Logs(0, "their CLUSTER_TLS_PEER_NAMES")
	awaitStatusWarning(t, c, first, `\nn4: the peer certificate has no name of CLUSTER_TLS_PEER_NAMES on n1`)
	issue(added, sharedName)
	c.Until("it votes", func() bool { return strings.Join(added.Members(), " ") == "n1 n2 n4" })

	issue(first)
	wantContains(t, servertest.Run(t, 1, "reload", "--admin-addr="+first.AdminAddr()), "CLUSTER_TLS_PEER_NAMES")
	awaitStatusWarning(t, c, added, `\nn1: .* keeps its previous one.*CLUSTER_TLS_PEER_NAMES`)
	if jobs := stop(); jobs.LeasesLost > 0 {
		t.Errorf("%d leases were lost", jobs.LeasesLost)
	}
}
