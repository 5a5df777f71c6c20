package credentials

import (
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"errors"
	"fmt"
	"io"
	"net"
	"strings"
	"testing"
	"time"

	"ticketing.example/cmd/ticketing/certs"
)

func TestWhichNamesMatch(t *testing.T) {
	names := PeerNames{"Peers.example.com", "10.0.0.1", "FD00:0::1"}
	dns := func(all ...string) *x509.Certificate { return &x509.Certificate{DNSNames: all} }
	ip := func(ip net.IP) *x509.Certificate { return &x509.Certificate{IPAddresses: []net.IP{ip}} }
	for _, cert := range []*x509.Certificate{dns("n1", "peers.EXAMPLE.com"), ip(net.IP{10, 0, 0, 1}), ip(net.ParseIP("fd00::1"))} {
		if err := names.check(cert); err != nil {
			t.Error(err)
		}
	}
	for _, cert := range []*x509.Certificate{
		dns("*.example.com"), dns("a.peers.example.com"), dns("peers.example.com.evil"), dns("10.0.0.1"), ip(net.IP{10, 0, 0, 10}),
		{Subject: pkix.Name{CommonName: "peers.example.com"}}, dns("a\n\x1b[2J", strings.Repeat("a", 5000)),
	} {
		err := names.check(cert)
		what := fmt.Sprintf("certificate with DNS names %.40q, IP addresses %v and subject %q", cert.DNSNames, cert.IPAddresses, cert.Subject)
		if err == nil {
			t.Fatalf("%s is accepted, want it refused", what)
		}
		if strings.ContainsAny(err.Error(), "\n\x1b") {
			t.Errorf("%s: the error is %q, want it without a newline or an escape character", what, err)
		}
		if got := len(err.Error()); got > 2*maxShownNames {
			t.Errorf("%s: the error has %d bytes, want at most %d", what, got, 2*maxShownNames)
		}
		if err := PeerNames(nil).check(cert); err != nil {
			t.Errorf("without the setting: %v", err)
		}
	}
}

func TestARenewalWithoutAPeerName(t *testing.T) {
	ca := issue(t, &certs.CA{}, -day, 900*day)
	own, unnamed := issue(t, ca, -day, 90*day, "a", "peers"), issue(t, ca, -day, 90*day, "a")
	p := startPeer(t, own, ca)
	p.names = PeerNames{"peers"}
	p.presents("at startup", 0, own, "")
	p.write(encode(unnamed))
	if !p.InUse(today)[0].Equal(own.Leaf) {
		t.Error("before the next handshake, the status has the certificate on disk")
	}
	p.presents("renewed", 0, own, "no name of CLUSTER_TLS_PEER_NAMES")
	p.NoteFailure(&net.OpError{Op: "remote error", Err: alertUnknownCA})
	p.presents("the kept one is refused", 0, unnamed, "unable to connect")
	p.NoteFailure(&net.OpError{Op: "remote error", Err: alertBadCertificate})
	p.presents("the files are refused too", 0, own, "keeps")
}

func TestPeerNamesApplyToResumedSessions(t *testing.T) {
	now := time.Since(today)
	ca := issue(t, &certs.CA{}, now-day, now+day)
	for _, version := range []uint16{tls.VersionTLS12, tls.VersionTLS13} {
		member := startPeer(t, issue(t, ca, now-day, now+day, "peers"), ca)
		server, client := member.Config(), startPeer(t, issue(t, ca, now-day, now+day, "app"), ca).Config()
		client.ServerName, client.MaxVersion, client.ClientSessionCache = "peers", version, tls.NewLRUClientSessionCache(1)
		ln, err := tls.Listen("tcp", "127.0.0.1:0", server)
		if err != nil {
			t.Fatal(err)
		}
		defer ln.Close()
		connect := func() (resumed bool, err error) {
			done := make(chan struct{})
			go func() {
				defer close(done)
				if conn, err := tls.Dial("tcp", ln.Addr().String(), client); err == nil {
					io.ReadAll(conn) // takes the session ticket
					conn.Close()
				}
			}()
			conn, err := ln.Accept()
			if err != nil {
				t.Fatal(err)
			}
			err = conn.(*tls.Conn).Handshake()
			conn.Close()
			<-done
			return conn.(*tls.Conn).ConnectionState().DidResume, err
		}
		if _, err := connect(); err != nil {
			t.Fatal(err)
		}
		member.names = PeerNames{"peers"}
		if resumed, err := connect(); !resumed || !errors.As(err, new(*PeerNameError)) {
			t.Errorf("%s: resumed: %t; %v", tls.VersionName(version), resumed, err)
		}
	}
}

func TestWhichCAsAcceptClients(t *testing.T) {
	root, other := issue(t, &certs.CA{}, -day, day), issue(t, &certs.CA{}, -day, day)
	members, clients := issue(t, root, -day, day), issue(t, root, -day, day)
	for what, c := range map[string]struct {
		peers, clients files
		want           bool
	}{
		"one root":                {encode(root), encode(root), true},
		"one intermediate":        {encode(members), encode(members), true},
		"the root of the clients": {encode(members, root), encode(other, clients), true},
		"two intermediates":       {encode(members), encode(clients), false},
		"two roots of one name":   {encode(root), encode(other), false},
	} {
		if got := AcceptsClients(c.peers.install(t).Cert.Value, c.clients.install(t).Cert.Value); got != c.want {
			t.Errorf("%s: AcceptsClients is %t, want %t", what, got, c.want)
		}
	}
}
