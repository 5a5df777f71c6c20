package credentials

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"ticketing.example/cmd/ticketing/certs"
)

// peerFiles is a PeerTLS whose files a test replaces.
type peerFiles struct {
	*PeerTLS
	t *testing.T
}

func startPeer(t *testing.T, own *certs.CA, cas ...*certs.CA) peerFiles {
	t.Helper()
	s, caFile := encode(own).install(t), filepath.Join(t.TempDir(), "ca")
	if err := os.WriteFile(caFile, encode(cas...).cert, 0o600); err != nil {
		t.Fatal(err)
	}
	peer, err := LoadPeerTLS(s.Cert.Value, s.Key.Value, caFile)
	if err != nil {
		t.Fatal(err)
	}
	return peerFiles{peer, t}
}

func (p peerFiles) write(f files) {
	p.t.Helper()
	if err := errors.Join(os.WriteFile(p.cert.path, f.cert, 0o600), os.WriteFile(p.key.path, f.key, 0o600)); err != nil {
		p.t.Fatal(err)
	}
}

func (p peerFiles) presents(what string, after time.Duration, want *certs.CA, warning string) {
	p.t.Helper()
	now := today.Add(after)
	if got := p.choose(now).pair; got == nil || !got.Leaf.Equal(want.Leaf) {
		p.t.Errorf("%s: a handshake has another certificate", what)
	}
	if got := p.InUse(now); !got[0].Equal(want.Leaf) {
		p.t.Errorf("%s: the status has another certificate", what)
	}
	got, _ := p.Check(now)
	if !strings.Contains(got, warning) || (got == "") != (warning == "") {
		p.t.Errorf("%s: the warning is %q, want %q", what, got, warning)
	}
	if again, _ := p.Check(now.Add(-time.Second)); after == 0 && again != got {
		p.t.Errorf("%s: the warning changes with the time: %q", what, again)
	}
}

func TestWhichPeerCertificateIsPresented(t *testing.T) {
	ca, next, foreign := issue(t, &certs.CA{}, -day, 900*day), issue(t, &certs.CA{}, -day, 900*day), issue(t, &certs.CA{}, -day, 900*day)
	own, renewed, ofNext := issue(t, ca, -day, 30*day, "a"), issue(t, ca, -day, 6*day, "a"), issue(t, next, -day, 90*day, "a")
	intermediate := issue(t, ca, -day, 900*day)
	below := issue(t, intermediate, -day, 90*day, "a")
	forServers, err := ca.Sign(&x509.Certificate{
		NotBefore: today.Add(-day), NotAfter: today.Add(day), DNSNames: []string{"a"}, ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth},
	})
	if err != nil {
		t.Fatal(err)
	}
	for what, c := range map[string]struct {
		files
		want    *certs.CA
		warning string
	}{
		"renewed":            {encode(renewed), renewed, ""},
		"another known CA":   {encode(ofNext), ofNext, ""},
		"an unknown CA":      {encode(issue(t, foreign, -day, 90*day, "a")), own, "not from a CA that the node read at startup, so the node keeps"},
		"an intermediate CA": {encode(below, intermediate), below, ""},
		"half a chain":       {encode(below), own, "not from a CA"},
		"for servers only":   {encode(&certs.CA{Certificate: forServers}), own, "incompatible key usage"},
		"not valid yet":      {encode(issue(t, ca, day, 90*day, "a")), own, "not valid yet"},
		"expired":            {encode(issue(t, ca, -day, -time.Hour, "a")), own, "has expired"},
		"still the old key":  {files{encode(renewed).cert, encode(own).key}, own, "does not match"},
		"empty":              {files{}, own, "CLUSTER_TLS_CERT_FILE"},
	} {
		p := startPeer(t, own, ca, next)
		p.presents("at startup", 0, own, "")
		p.write(c.files)
		p.presents(what, 0, c.want, c.warning)
		p.write(encode(own))
		p.presents(what+", and put back", 0, own, "")
	}
}

func TestAKeptPeerCertificateLastsUntilItOrItsCAExpires(t *testing.T) {
	for what, left := range map[string]struct{ ca, own time.Duration }{"the certificate": {900 * day, 30 * day}, "the CA": {30 * day, 900 * day}} {
		ca := issue(t, &certs.CA{}, -60*day, left.ca)
		own, foreign := issue(t, ca, -60*day, left.own, "a"), issue(t, issue(t, &certs.CA{}, 0, 900*day), 0, 900*day, "a")
		p := startPeer(t, issue(t, ca, -day, day, "a"), ca)
		p.write(encode(own))
		p.presents("renewed", 0, own, "")
		p.write(encode(foreign))
		if got := p.InUse(today); !got[0].Equal(own.Leaf) {
			t.Error("before the next handshake, the status has the certificate on disk")
		}
		p.presents(what+" is still valid", 30*day, own, "keeps its previous one")
		if _, due := p.Check(today.Add(30 * day)); !strings.Contains(due, "expires at 2030-01-31") {
			t.Errorf("%s is due, but the warning is %q", what, due)
		}
		p.presents(what+" has expired", 30*day+1, foreign, "members may be unable to connect")
	}
}

func TestThePeerCertificateOfTheStartupIsKept(t *testing.T) {
	now := time.Since(today) // LoadPeerTLS reads the clock
	ca := issue(t, &certs.CA{}, now-day, now+day)
	own := issue(t, ca, now-day, now+day, "a")
	p := startPeer(t, own, ca)
	p.write(files{})
	p.presents("before the first handshake", now, own, "keeps")
}

func TestAnExpiredPeerCertificateHasOneWarning(t *testing.T) {
	ca := issue(t, &certs.CA{}, -900*day, 900*day)
	files, due := startPeer(t, issue(t, ca, -2*day, -day, "a"), ca).Check(today)
	if files != "" || !strings.Contains(due, "expired at") {
		t.Errorf("the warnings are %q and %q", files, due)
	}
}

func TestARefusalOfItsCASwitchesThePeerCertificate(t *testing.T) {
	alert := func(code tls.AlertError) error { return &net.OpError{Op: "remote error", Err: code} }
	const unknownCA, internalError = 48, 80
	ca := issue(t, &certs.CA{}, -day, 900*day)
	own, foreign := issue(t, ca, -day, 90*day, "a"), issue(t, issue(t, &certs.CA{}, -day, 900*day), -day, 90*day, "a")
	p := startPeer(t, own, ca)
	p.presents("at startup", 0, own, "")
	p.NoteFailure(alert(unknownCA)) // nothing is kept yet
	p.write(encode(foreign))
	for _, err := range []error{nil, os.ErrDeadlineExceeded, alert(internalError)} {
		p.NoteFailure(err)
		p.presents("not refused", 0, own, "keeps")
	}
	p.NoteFailure(alert(unknownCA))
	p.presents("refused", 0, foreign, "unable to connect")
	p.NoteFailure(alert(unknownCA))
	p.presents("the files are refused too", 0, own, "keeps")

	p.NoteFailure(alert(unknownCA))
	p.write(files{encode(foreign).cert, encode(own).key})
	p.presents("refused, but the files are unusable", 0, own, "does not match")

	p.write(encode(own))
	p.presents("put back", 0, own, "")
	p.write(encode(foreign))
	p.presents("replaced again", 0, own, "keeps")
}
