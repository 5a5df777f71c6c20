package credentials

import (
	"crypto/x509"
	"fmt"
	"net"
	"slices"
	"strconv"
	"strings"

	"ticketing.example/internal/base/printable"
	"ticketing.example/internal/config/setting"
)

// maxShownNames bounds the bytes of a certificate's names in a message.
const maxShownNames = 300

// PeerNames is CLUSTER_TLS_PEER_NAMES: DNS names and IP addresses, of which a member's certificate needs one as a
// subject alternative name. An empty list accepts every certificate.
type PeerNames []string

// PeerNameError describes a certificate that has none of the PeerNames.
type PeerNameError struct {
	Names string // the certificate's subject and alternative names, escaped and shortened
}

func (e *PeerNameError) Error() string {
	return "the certificate has no name of CLUSTER_TLS_PEER_NAMES (" + e.Names + ")"
}

// check returns a *PeerNameError or nil.
func (names PeerNames) check(cert *x509.Certificate) error {
	if len(names) == 0 || slices.ContainsFunc(names, func(name string) bool { return hasExactName(cert, name) }) {
		return nil
	}
	text := printable.Line(fmt.Sprintf("common name %q, DNS names %v, IP addresses %v", cert.Subject.CommonName, cert.DNSNames, cert.IPAddresses))
	if len(text) > maxShownNames {
		text = strings.ToValidUTF8(text[:maxShownNames], "") + "..."
	}
	return &PeerNameError{Names: text}
}

// hasExactName avoids cert.VerifyHostname, which would accept a company's wildcard certificate.
func hasExactName(cert *x509.Certificate, name string) bool {
	if ip := net.ParseIP(name); ip != nil {
		return slices.ContainsFunc(cert.IPAddresses, ip.Equal)
	}
	return slices.ContainsFunc(cert.DNSNames, func(own string) bool { return strings.EqualFold(own, name) })
}

// nodesCAName is the common name of the members' CA that "ticketing certs" creates. It signs nothing else.
const nodesCAName = "Ticketing nodes authority"

// refuseForeignCA refuses a CA that may sign for applications too, unless Names keeps their certificates off the peer port.
func (n *NodeTLS) refuseForeignCA() error {
	if len(n.Names) > 0 {
		return nil
	}
	cas := ReadCertificates(n.CA.Value)
	foreign := slices.IndexFunc(cas, func(ca *x509.Certificate) bool { return ca.Subject.CommonName != nodesCAName })
	if foreign < 0 {
		return nil
	}
	var hosts []string
	for _, addr := range n.PeerAddrs {
		if host, _, _ := net.SplitHostPort(addr); !slices.Contains(hosts, host) {
			hosts = append(hosts, host)
		}
	}
	return setting.Refuse(nodeCA, n.CA.Value, "every certificate of the CA "+strconv.Quote(cas[foreign].Subject.String())+" could act as a member; "+
		"set CLUSTER_TLS_PEER_NAMES="+strings.Join(hosts, ",")+" on all members, with the host of any that was added later; "+
		"first reissue each wildcard certificate for its own host (docs/operating/certificates.md)")
}

// AcceptsClients reports whether the members' CAs accept what one of the clients' CAs issues: that CA has the key of
// one of them, or was signed by one. It misses a chain through a CA that is in neither file.
func AcceptsClients(peerCAFile, clientCAFile string) bool {
	clientCAs := ReadCertificates(clientCAFile)
	for _, peerCA := range ReadCertificates(peerCAFile) {
		for _, clientCA := range clientCAs {
			sameKey := slices.Equal(clientCA.RawSubjectPublicKeyInfo, peerCA.RawSubjectPublicKeyInfo)
			namesIssuer := slices.Equal(clientCA.RawIssuer, peerCA.RawSubject)
			if sameKey || namesIssuer && clientCA.CheckSignatureFrom(peerCA) == nil {
				return true
			}
		}
	}
	return false
}
