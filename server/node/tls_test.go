package node

import (
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"net"
	"os"
	"strings"
	"syscall"
	"testing"
	"time"

	"ticketing.example/internal/test/need"
	"ticketing.example/internal/test/servertest"
)

// SIGHUP: new connections see new certificates and authorities, old connections
// live on, and what does not load changes nothing.
func TestReloadTLS(t *testing.T) {
	t.Parallel()
	a, b := servertest.NewCA(t), servertest.NewCA(t)
	own := a.Issue("server")
	s := start(t, command(t, nil, "--tls-cert-file="+own.CertFile, "--tls-key-file="+own.KeyFile, "--tls-client-ca-file="+a.File))
	talk := func(c *tls.Conn) error {
		if _, err := c.Write([]byte("R\x00\x00\x00\x00\x00\x00\x00\x01k\n")); err != nil {
			return err
		}
		_, err := c.Read(make([]byte, 64))
		return err
	}
	dial := func(trusts *servertest.CA, shows *servertest.Certificate) (*tls.Conn, error) {
		d := tls.Dialer{NetDialer: &net.Dialer{Timeout: waitTimeout}, Config: &tls.Config{RootCAs: trusts.Pool, Certificates: []tls.Certificate{shows.Certificate}}}
		nc, err := d.Dial("tcp", s.Client)
		if err != nil {
			return nil, err
		}
		t.Cleanup(func() { nc.Close() })
		_ = nc.SetDeadline(time.Now().Add(waitTimeout))
		c := nc.(*tls.Conn)
		return c, talk(c)
	}
	old, err := dial(a, a.Issue("client"))
	if err != nil {
		t.Fatal(err)
	}

	at := 0
	for _, broken := range []string{own.CertFile, own.KeyFile, a.File} {
		good, err := os.ReadFile(broken)
		if err != nil {
			t.Fatal(err)
		}
		writeFile(t, broken, "nonsense")
		s.Signal(syscall.SIGHUP)
		at = s.Logs(at, "reload failed: keeping the previous certificates")
		writeFile(t, broken, string(good))
		if _, err := dial(a, a.Issue("client")); err != nil {
			t.Fatalf("after a failed reload: %v", err)
		}
	}

	next, other := b.Issue("server"), t.TempDir()+"/other"
	for from, to := range map[string]string{next.CertFile: own.CertFile, next.KeyFile: own.KeyFile, b.File: other} {
		data, err := os.ReadFile(from)
		if err != nil {
			t.Fatal(err)
		}
		writeFile(t, to, string(data))
	}
	// The client CA is read from the path the server was given.
	if err := os.Rename(other, a.File); err != nil {
		t.Fatal(err)
	}
	s.Signal(syscall.SIGHUP)
	s.Logs(at, "reload: certificates reloaded")
	if err := talk(old); err != nil {
		t.Errorf("a connection of before: %v", err)
	}
	if _, err := dial(b, b.Issue("client")); err != nil {
		t.Errorf("with the new certificates: %v", err)
	}
	if _, err := dial(b, a.Issue("client")); err == nil {
		t.Error("a client of the former authority is let in")
	}
}

// A certificate that no client accepts is served, and said aloud.
func TestExpiredCertificate(t *testing.T) {
	t.Parallel()
	a := servertest.NewCA(t)
	own := a.Sign(&x509.Certificate{
		Subject: pkix.Name{CommonName: "old"}, NotAfter: time.Now().Add(-time.Hour),
	})
	start(t, command(t, nil, "--tls-cert-file="+own.CertFile, "--tls-key-file="+own.KeyFile)).Logs(0, "has expired")
}

func TestRenewalWithoutASignal(t *testing.T) {
	t.Parallel()
	ca, now := servertest.NewCA(t), time.Now()
	issue := func(name string, age, left time.Duration) *servertest.Certificate {
		return ca.IssueFor(name, now.Add(-age), now.Add(left), servertest.Host)
	}
	serve := func(own *servertest.Certificate) *servertest.Server {
		return servertest.Start(t, "TLS_CERT_FILE="+own.CertFile, "TLS_KEY_FILE="+own.KeyFile, "TLS_CLIENT_CA_FILE="+ca.File,
			"HTTP_ADDR=127.0.0.1:0", "V3_ADDR=127.0.0.1:0")
	}
	listener := func(s *servertest.Server, what string) string {
		at := s.Logs(0, "what="+what+" addr=")
		return strings.Fields(s.Log.String()[at:])[0]
	}
	presents := func(s *servertest.Server, want *servertest.Certificate) {
		t.Helper()
		for _, addr := range []string{s.Client, listener(s, "http"), listener(s, "v3")} {
			asked := false
			c, err := tls.Dial("tcp", addr, &tls.Config{RootCAs: ca.Pool, GetClientCertificate: func(*tls.CertificateRequestInfo) (*tls.Certificate, error) {
				asked = true
				return &want.Certificate, nil
			}})
			if err != nil {
				t.Fatal(err)
			}
			defer c.Close()
			if got := c.ConnectionState().PeerCertificates[0]; !got.Equal(want.Leaf) || !asked {
				t.Errorf("%s: valid until %v, want %v; asks for a certificate: %v", addr, got.NotAfter, want.Leaf.NotAfter, asked)
			}
		}
		s.AwaitMetric("ticketing_tls_certificate_not_after_timestamp_seconds", float64(want.Leaf.NotAfter.Unix()))
	}
	young := issue("young", time.Hour, time.Hour)
	notDue := serve(young) // starts first, so it also checks first
	issue("young", time.Hour, 2*time.Hour)
	due := serve(issue("old", 4*time.Hour, time.Hour))
	warns := func() bool {
		return strings.Contains(servertest.Run(t, 0, "status", "--admin-addr="+due.Admin), "the server certificate expires at")
	}
	due.Logs(0, "the server certificate expires at")
	if !warns() {
		t.Error("status does not warn")
	}

	writeFile(t, ca.File, "half edited")
	renewed := issue("old", time.Hour, 2*time.Hour)
	due.Logs(0, "renewed certificate loaded")
	presents(due, renewed)
	presents(notDue, young)
	if !servertest.Until(func() bool { return !warns() }) {
		t.Error("status still warns")
	}
}

// A renewal builds on the last reload, or it would bring a removed CA back.
func TestRenewalKeepsTheReloadedClientCA(t *testing.T) {
	need.Slow(t)
	t.Parallel()
	ca, removed, now := servertest.NewCA(t), servertest.NewCA(t), time.Now()
	due := ca.IssueFor("server", now.Add(-4*time.Hour), now.Add(time.Hour), servertest.Host)
	s := servertest.Start(t, "TLS_CERT_FILE="+due.CertFile, "TLS_KEY_FILE="+due.KeyFile, "TLS_CLIENT_CA_FILE="+removed.File)
	if err := os.Rename(ca.File, removed.File); err != nil {
		t.Fatal(err)
	}
	s.Signal(syscall.SIGHUP)
	at := s.Logs(0, "reload: certificates reloaded")
	ca.IssueFor("server", now.Add(-time.Hour), now.Add(2*time.Hour), servertest.Host)
	s.Logs(at, "renewed certificate loaded")
	for issuer, admitted := range map[*servertest.CA]bool{ca: true, removed: false} {
		// With TLS 1.2, the client learns of a refusal during the handshake.
		c, err := tls.Dial("tcp", s.Client, &tls.Config{RootCAs: ca.Pool, MaxVersion: tls.VersionTLS12, Certificates: []tls.Certificate{issuer.Issue("client").Certificate}})
		if err == nil {
			c.Close()
		}
		if (err == nil) != admitted {
			t.Errorf("the client's CA is trusted: %v; handshake: %v", admitted, err)
		}
	}
}

// TLS, with or without certificates of clients, is no secret: the rule of §8.6
// stands, and what ALLOW_INSECURE permits is said.
func TestTLSIsNoSecret(t *testing.T) {
	t.Parallel()
	a := servertest.NewCA(t)
	own := a.Issue("server")
	args := []string{"--tls-cert-file=" + own.CertFile, "--tls-key-file=" + own.KeyFile, "--tls-client-ca-file=" + a.File, "--listen-addr=0.0.0.0:0"}
	if stderr := failsToStart(t, command(t, nil, args...), 2); !strings.Contains(stderr, "not loopback; allowed only with") {
		t.Errorf("stderr %q", stderr)
	}
	start(t, command(t, nil, append(args, "--allow-insecure")...)).Logs(0, "and has a certificate of TLS_CLIENT_CA_FILE")
}

// Let's Encrypt picks one of its intermediates for each certificate.
func TestRenewalByAnotherIntermediate(t *testing.T) {
	t.Parallel()
	const day = 24 * time.Hour
	now, dir := time.Now(), t.TempDir()
	from, until := now.Add(-900*day), now.Add(900*day)
	root := servertest.NewRoot(t, "Root X1", from, until)
	first, second := root.Intermediate("R10", from, until), root.Intermediate("R11", from, until)
	own := first.Publish(dir, servertest.Host, now.Add(-70*day), now.Add(20*day))
	s := servertest.Start(t, "TLS_CERT_FILE="+own.CertFile, "TLS_KEY_FILE="+own.KeyFile)
	presents := func(want *servertest.Certificate) {
		t.Helper()
		c, err := tls.Dial("tcp", s.Client, &tls.Config{RootCAs: root.Pool()})
		if err != nil {
			t.Fatal(err)
		}
		defer c.Close()
		if got := c.ConnectionState().PeerCertificates[0]; !got.Equal(want.Leaf) {
			t.Errorf("the certificate of %s is valid until %v, want %v", got.Issuer, got.NotAfter, want.Leaf.NotAfter)
		}
	}

	servertest.NewRoot(t, "Root X1", from, until).Intermediate("R11", from, until).Publish(dir, servertest.Host, now, now.Add(90*day))
	s.Logs(0, "the new certificate has another issuer")
	presents(own)

	root.Intermediate("R12", now.Add(-day), until).Publish(dir, servertest.Host, now, now.Add(90*day))
	s.Logs(0, "the new certificate has a new intermediate CA")
	presents(own)

	second.Publish(dir, servertest.Host, now, now.Add(6*day))
	s.Logs(0, "the new certificate expires earlier")
	presents(own)

	renewed := second.Publish(dir, servertest.Host, now, now.Add(90*day))
	s.Logs(0, "renewed certificate loaded")
	presents(renewed)
}
