package clustertest

import (
	"crypto/tls"
	"crypto/x509"
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"ticketing.example/internal/test/servertest"
)

// With the certificates of `ticketing certs`, the peer port accepts only nodes. It refuses another CA, a client's
// certificate, no certificate, and plaintext.
func TestTLSBetweenNodes(t *testing.T) {
	t.Parallel()
	c := servertest.NewCluster(t, 3)
	dir := filepath.Join(t.TempDir(), "certs")
	settings := func(n *servertest.Node, dir string) []string {
		return []string{
			"CLUSTER_TLS_CERT_FILE=" + filepath.Join(dir, n.Name+".crt"),
			"CLUSTER_TLS_KEY_FILE=" + filepath.Join(dir, n.Name+".key"),
			"CLUSTER_TLS_CA_FILE=" + filepath.Join(dir, "nodes-ca.crt"),
		}
	}
	args := []string{"certs", "--dir=" + dir, "--client=app"}
	for _, n := range c.Nodes {
		args = append(args, n.Name+"="+n.Host)
	}
	servertest.Run(t, 0, args...)
	// The third has certificates of another CA.
	other := filepath.Join(t.TempDir(), "other")
	servertest.Run(t, 0, "certs", "--dir="+other, "n3="+c.Nodes[2].Host)
	for _, n := range c.Nodes[:2] {
		n.Start(settings(n, dir)...)
	}
	third := c.Nodes[2].Start(settings(c.Nodes[2], other)...)
	one := c.Nodes[0]
	servertest.Run(t, 0, "cluster", "init", "--force", "--admin-addr="+one.AdminAddr())
	if s := third.Status(); s.Leader != "" {
		t.Errorf("a node with certificates of another authority follows %s", s.Leader)
	}
	third.Kill()
	if err := os.RemoveAll(third.Data); err != nil {
		t.Fatal(err)
	}
	third.Start(settings(third, dir)...)
	c.AwaitLeader()
	mustAcquire(t, newClient(t, c), "k")

	for name, cfg := range map[string]*tls.Config{
		"a stranger": {},
		"a client":   {Certificates: []tls.Certificate{mustLoadKeyPair(t, dir, "app-client")}},
	} {
		cfg.RootCAs = x509.NewCertPool()
		cfg.RootCAs.AppendCertsFromPEM(mustReadFileIn(t, dir, "nodes-ca.crt"))
		if got := rawHTTPGet(t, one.PeerAddr(), cfg); strings.HasPrefix(got, "HTTP/") {
			t.Errorf("%s is answered: %q", name, got)
		}
	}
	if got := rawHTTPGet(t, one.PeerAddr(), nil); strings.Contains(got, "200 OK") {
		t.Errorf("plaintext is answered: %q", got)
	}
	// The same request with a node's certificate is answered, so the refusals mean something.
	node := &tls.Config{Certificates: []tls.Certificate{mustLoadKeyPair(t, dir, "n2")}, RootCAs: x509.NewCertPool()}
	node.RootCAs.AppendCertsFromPEM(mustReadFileIn(t, dir, "nodes-ca.crt"))
	if got := rawHTTPGet(t, one.PeerAddr(), node); !strings.HasPrefix(got, "HTTP/") {
		t.Errorf("a node is answered %q", got)
	}
}

// mustLoadKeyPair loads name.crt and name.key from dir.
func mustLoadKeyPair(t *testing.T, dir, name string) tls.Certificate {
	t.Helper()
	p, err := tls.X509KeyPair(mustReadFileIn(t, dir, name+".crt"), mustReadFileIn(t, dir, name+".key"))
	if err != nil {
		t.Fatal(err)
	}
	return p
}

// rawHTTPGet sends GET /, over TLS unless cfg is nil. It returns the first bytes of the response, or "" if there is none.
func rawHTTPGet(t *testing.T, addr string, cfg *tls.Config) string {
	t.Helper()
	conn, err := net.DialTimeout("tcp", addr, servertest.Timeout)
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	conn.SetDeadline(time.Now().Add(servertest.Timeout))
	if cfg != nil {
		cfg.ServerName, _, _ = net.SplitHostPort(addr)
		conn = tls.Client(conn, cfg)
	}
	if _, err := conn.Write([]byte("GET / HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n")); err != nil {
		return ""
	}
	b := make([]byte, 100)
	n, _ := conn.Read(b)
	return string(b[:n])
}
