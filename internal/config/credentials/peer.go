package credentials

import (
	"bytes"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net"
	"slices"
	"sync/atomic"
	"time"

	"ticketing.example/internal/base/inflight"
	"ticketing.example/internal/config/keyfiles"
)

// changeCACure is the advice for members that disagree on the CA.
const changeCACure = "put the old files back, or give all nodes the new CA and certificates from it, and restart them together " +
	"if you accept that running jobs can lose their locks; see docs/operating/change-ca.md"

// PeerTLS is a node's certificate for other members, and the CAs that it has read at startup.
//
// Each handshake reads certificate and key anew, so renewing them needs no restart. But an issuer may also replace its
// CA, which no running member knows: the next broken connection would then cost the quorum. So the node keeps the last
// pair that its own CAs have accepted, and presents that while the files have nothing that they accept.
//
// It gives that pair up once it or its CA has expired. The other members may also trust CAs that this node does not.
// So if a member refuses the CA of one pair, the node tries the other. No refusal is final, because that member may be
// set up wrongly, and a TLS alert does not prove who has sent it.
//
// A pair without one of the PeerNames is treated like one from an unknown CA.
//
// While a read of the files hangs, their last contents stand for them.
type PeerTLS struct {
	cert, key pemFile
	files     *inflight.Call[pairFiles]
	pool      *x509.CertPool
	cas       []*x509.Certificate // those of pool
	names     PeerNames

	accepted atomic.Pointer[tls.Certificate] // the last pair that pool has accepted, or nil
	kept     atomic.Bool                     // the last read has chosen accepted over the files
	refused  atomic.Bool                     // a member has refused accepted, so usable files come first
}

// LoadPeerTLS reads the files. names are the PeerNames.
func LoadPeerTLS(certFile, keyFile, caFile string, names ...string) (*PeerTLS, error) {
	p := &PeerTLS{cert: pemFile{nodeCert, certFile}, key: pemFile{nodeKey, keyFile}, names: names}
	first := readPair(p.cert, p.key)
	p.files = inflight.NewCall(first, func() pairFiles { return readPair(p.cert, p.key) })
	pair, err := first.parse()
	if err != nil {
		return nil, err
	}
	if p.pool, err = loadCAPool(pemFile{nodeCA, caFile}); err != nil {
		return nil, err
	}
	p.cas = ReadCertificates(caFile)
	if p.verify(&pair, time.Now()) == nil {
		p.accepted.Store(&pair)
	}
	return p, nil
}

// CAs returns the CAs as read at startup.
func (p *PeerTLS) CAs() []*x509.Certificate { return p.cas }

// Config returns a new configuration for both ends of a connection between nodes.
func (p *PeerTLS) Config() *tls.Config {
	current := func() (*tls.Certificate, error) {
		choice := p.choose(time.Now())
		if choice.pair == nil {
			return nil, choice.problem
		}
		return choice.pair, nil
	}
	return &tls.Config{
		MinVersion: tls.VersionTLS12, RootCAs: p.pool, ClientCAs: p.pool, ClientAuth: tls.RequireAndVerifyClientCert,
		GetCertificate:       func(*tls.ClientHelloInfo) (*tls.Certificate, error) { return current() },
		GetClientCertificate: func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { return current() },
		// Unlike VerifyPeerCertificate, this also runs for a resumed session. The dialing end checks too, because Raft
		// uses each connection in both directions.
		VerifyConnection: func(s tls.ConnectionState) error { return p.names.check(s.PeerCertificates[0]) },
	}
}

// peerChoice is the result of reading the files.
type peerChoice struct {
	pair    *tls.Certificate // what to present; nil if there is nothing
	problem error            // why the files are unusable or not accepted, or nil
	kept    bool             // pair is not that of the files
}

// choose reads the files, decides between their pair and the kept one, and stores the decision.
func (p *PeerTLS) choose(now time.Time) (choice peerChoice) {
	defer func() { p.kept.Store(choice.kept) }()
	last := p.accepted.Load()
	pair, err := p.files.Get().parse()
	if err == nil {
		choice.pair = &pair
		if last == nil || !slices.EqualFunc(pair.Certificate, last.Certificate, bytes.Equal) {
			err = p.verify(&pair, now)
		}
	}
	if err == nil {
		p.accepted.Store(&pair)
		p.refused.Store(false)
		return choice
	}
	choice.problem = err
	filesFirst := choice.pair != nil && p.refused.Load()
	if !filesFirst && last != nil && p.verify(last, now) == nil {
		choice.pair, choice.kept = last, true
	}
	return choice
}

// NoteFailure switches between the kept pair and the files if err, from a request to a member, says that the member
// does not know the CA of the one in use, or may miss a name in it.
func (p *PeerTLS) NoteFailure(err error) {
	lacksCA := isAlert(err, alertUnknownCA)
	mayLackName := len(p.names) > 0 && IsBadCertificateAlert(err)
	if lacksCA || mayLackName {
		// If the kept pair was in use, prefer the files from now on. If the files were, return to the kept pair.
		p.refused.Store(p.kept.Load())
	}
}

// TLS alerts, from RFC 8446 §6.2.
const (
	alertBadCertificate tls.AlertError = 42
	alertUnknownCA      tls.AlertError = 48
)

// isAlert compares texts, because a received alert has a private type.
func isAlert(err error, alert tls.AlertError) bool {
	op, ok := errors.AsType[*net.OpError](err)
	return ok && op.Op == "remote error" && op.Err.Error() == alert.Error()
}

// IsBadCertificateAlert reports whether a member has refused this node's certificate for another reason than its CA
// or its dates. That is all that TLS tells of the member's PeerNameError.
func IsBadCertificateAlert(err error) bool { return isAlert(err, alertBadCertificate) }

// InUse reads the files, and returns the certificates that a handshake would present. It approximates choose, but
// stores nothing and does not parse the private key, so it cannot see whether that key is usable. If the last choose
// took the kept pair (p.kept), InUse therefore assumes that the files are still bad.
func (p *PeerTLS) InUse(now time.Time) []*x509.Certificate {
	onDisk := keyfiles.Certificates(p.files.Get().certData)
	last := p.accepted.Load()
	if last == nil { // there is no other pair
		return onDisk
	}
	isAccepted := len(onDisk) > 0 && onDisk[0].Equal(last.Leaf)
	if isAccepted && !p.kept.Load() {
		return onDisk
	}
	// The files fail if the last choose has rejected them, or if their chain fails this node's check. That check is
	// skipped after a member has refused the kept pair, because the files then come first.
	filesFail := p.kept.Load() || !p.refused.Load() && p.verifyChain(onDisk, now) != nil
	if filesFail && p.verify(last, now) == nil {
		return parseAll(last.Certificate)
	}
	return onDisk
}

// Check reads the files. It returns what is wrong with them, and the warning if the certificate in use is due.
// Each names its cure, or is "".
func (p *PeerTLS) Check(now time.Time) (files, due string) {
	choice := p.choose(now)
	if choice.pair != nil {
		due = NewChain(parseAll(choice.pair.Certificate), p.cas).Warning(PeerRole, now)
	}
	if choice.problem == nil || isOutOfDate(choice.problem) && !choice.kept { // due covers an expiry
		return "", due
	}
	effect := "members may be unable to connect"
	if choice.kept {
		effect = "the node keeps its previous one until that expires"
	}
	switch {
	case IsUnknownCA(choice.problem):
		return fmt.Sprintf("the peer certificate on disk is not from a CA that the node read at startup, so %s, and a restarted member may not join: %s",
			effect, changeCACure), due
	case isOutOfDate(choice.problem): // its text has the current time, so each check would find a new warning
		return fmt.Sprintf("the peer certificate on disk, or its CA, has expired or is not valid yet, so %s: check the clock, or renew it", effect), due
	}
	return fmt.Sprintf("the peer certificate on disk is unusable, so %s: correct the files: %v", effect, choice.problem), due
}

// UnknownCAWarning is the warning for another member whose certificate the CAs of the node observer do not accept.
func UnknownCAWarning(observer string) string {
	return fmt.Sprintf("the peer certificate is not from a CA that %s read at startup, so they cannot connect: %s", observer, changeCACure)
}

// IsUnknownCA reports whether err says that no trusted CA has signed a certificate.
func IsUnknownCA(err error) bool {
	_, ok := errors.AsType[x509.UnknownAuthorityError](err)
	return ok
}

func isOutOfDate(err error) bool {
	invalid, ok := errors.AsType[x509.CertificateInvalidError](err)
	return ok && invalid.Reason == x509.Expired
}

func (p *PeerTLS) verify(pair *tls.Certificate, now time.Time) error {
	return p.verifyChain(parseAll(pair.Certificate), now)
}

func (p *PeerTLS) verifyChain(presented []*x509.Certificate, now time.Time) error {
	if err := verifyPeer(presented, p.pool, now); err != nil {
		return err
	}
	return p.names.check(presented[0])
}

// verifyPeer verifies a chain as other members do: as a server's, and as a client's.
func verifyPeer(presented []*x509.Certificate, roots *x509.CertPool, now time.Time) error {
	if len(presented) == 0 {
		return errors.New("no certificate")
	}
	options := x509.VerifyOptions{Roots: roots, Intermediates: x509.NewCertPool(), CurrentTime: now}
	for _, cert := range presented[1:] {
		options.Intermediates.AddCert(cert)
	}
	for _, usage := range []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth, x509.ExtKeyUsageClientAuth} {
		options.KeyUsages = []x509.ExtKeyUsage{usage}
		if _, err := presented[0].Verify(options); err != nil {
			return err
		}
	}
	return nil
}
