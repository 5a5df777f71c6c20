package credentials

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"strings"
	"time"

	"ticketing.example/internal/config/keyfiles"
	"ticketing.example/internal/config/setting"
)

// ClientTLS has a client's TLS settings: the CAs that it trusts, and its optional client certificate.
type ClientTLS struct{ CA, Cert, Key setting.Text }

// The settings' names in errors.
const (
	clientCA   = "TICKETING_TLS_CA (--tls-ca)"
	clientCert = "TICKETING_TLS_CERT (--tls-cert)"
	clientKey  = "TICKETING_TLS_KEY (--tls-key)"
)

// Load reads the files. It returns nil without an error if TLS is not configured.
func (c *ClientTLS) Load() (*tls.Config, error) {
	switch {
	case c.Cert.Given != c.Key.Given:
		return nil, incompletePairError(clientCert, clientKey)
	case c.Cert.Given && !c.CA.Given:
		return nil, &setting.Error{Name: clientCert, Problem: "is given without " + clientCA + ", which turns TLS on"}
	case !c.CA.Given:
		return nil, nil
	}
	roots, err := loadCAPool(pemFile{clientCA, c.CA.Value})
	if err != nil {
		return nil, err
	}
	cfg := &tls.Config{MinVersion: tls.VersionTLS12, RootCAs: roots}
	if c.Cert.Given {
		pair, err := loadPair(pemFile{clientCert, c.Cert.Value}, pemFile{clientKey, c.Key.Value})
		if err != nil {
			return nil, err
		}
		cfg.Certificates = []tls.Certificate{pair}
	}
	return cfg, nil
}

// ServerTLS has the TLS settings of the client port: the server's certificate, and optionally the CAs for
// required client certificates.
type ServerTLS struct{ Cert, Key, ClientCA setting.Text }

// The settings' names in errors.
const (
	serverCert     = "TLS_CERT_FILE (--tls-cert-file)"
	serverKey      = "TLS_KEY_FILE (--tls-key-file)"
	serverClientCA = "TLS_CLIENT_CA_FILE (--tls-client-ca-file)"
)

// Load reads the files. It returns nil without an error if TLS is not configured.
func (s *ServerTLS) Load() (*tls.Config, error) {
	switch {
	case s.Cert.Given != s.Key.Given:
		return nil, incompletePairError(serverCert, serverKey)
	case s.ClientCA.Given && !s.Cert.Given:
		return nil, &setting.Error{Name: serverClientCA, Problem: "is given without " + serverCert + ", which turns TLS on"}
	case !s.Cert.Given:
		return nil, nil
	}
	pair, err := loadPair(pemFile{serverCert, s.Cert.Value}, pemFile{serverKey, s.Key.Value})
	if err != nil {
		return nil, err
	}
	cfg := &tls.Config{MinVersion: tls.VersionTLS12, Certificates: []tls.Certificate{pair}}
	if s.ClientCA.Given {
		if cfg.ClientCAs, err = loadCAPool(pemFile{serverClientCA, s.ClientCA.Value}); err != nil {
			return nil, err
		}
		cfg.ClientAuth = tls.RequireAndVerifyClientCert
	}
	return cfg, nil
}

// NodeTLS has the settings for mutual TLS between nodes. A node uses one certificate as both server and
// client.
type NodeTLS struct {
	Cert, Key, CA setting.Text
	Names         PeerNames
	PeerAddrs     []string // of the known members; an error suggests their hosts as Names
}

// The settings' names in errors.
const (
	nodeCert = "CLUSTER_TLS_CERT_FILE (--cluster-tls-cert-file)"
	nodeKey  = "CLUSTER_TLS_KEY_FILE (--cluster-tls-key-file)"
	nodeCA   = "CLUSTER_TLS_CA_FILE (--cluster-tls-ca-file)"
)

// Check verifies that certificate, key, CA and names belong together. Otherwise a mismatch would show up only in the
// other nodes' logs.
func (n *NodeTLS) Check() error {
	if !n.Cert.Given {
		return nil
	}
	cert := pemFile{nodeCert, n.Cert.Value}
	pair, err := loadPair(cert, pemFile{nodeKey, n.Key.Value})
	if err != nil {
		return err
	}
	pool, err := loadCAPool(pemFile{nodeCA, n.CA.Value})
	if err != nil {
		return err
	}
	err = verifyPeer(parseAll(pair.Certificate), pool, time.Now())
	if err != nil && !isOutOfDate(err) { // expiry is only logged as a warning, because the other nodes' clocks decide
		return cert.invalid(err, "a certificate that "+nodeCA+" has signed, valid for both client and server authentication")
	}
	if err := n.Names.check(pair.Leaf); err != nil {
		return cert.invalid(err, "a certificate with one of these subject alternative names: "+strings.Join(n.Names, ", "))
	}
	return n.refuseForeignCA()
}

// LoadNodeTLS returns the configuration for both ends of a connection between nodes; see [PeerTLS].
func LoadNodeTLS(certFile, keyFile, caFile string) (*tls.Config, error) {
	peer, err := LoadPeerTLS(certFile, keyFile, caFile)
	if err != nil {
		return nil, err
	}
	return peer.Config(), nil
}

func incompletePairError(one, other string) error {
	return &setting.Error{Name: one + " and " + other, Problem: "must be set together: one of them is missing"}
}

// pemFile is the path of a PEM file, with the name of its setting for errors.
type pemFile struct{ name, path string }

func (f pemFile) read() ([]byte, error) {
	data, err := ReadPEM(f.path)
	if err != nil {
		return nil, f.invalid(err, "a file in PEM")
	}
	return data, nil
}

// ReadPEM reads a PEM file, and normalizes its encoding.
func ReadPEM(path string) ([]byte, error) {
	data, err := readSmall(path, keyfiles.MaxPEM)
	if err != nil {
		return nil, err
	}
	return keyfiles.CleanPEM(data), nil
}

func (f pemFile) invalid(err error, allowed string) error {
	return setting.Refuse(f.name, f.path, err.Error()+"; must be "+allowed)
}

func loadCAPool(file pemFile) (*x509.CertPool, error) {
	data, err := file.read()
	if err != nil {
		return nil, err
	}
	pool := x509.NewCertPool()
	if !pool.AppendCertsFromPEM(data) {
		return nil, file.invalid(errors.New("no certificate in it"), "a PEM certificate file")
	}
	return pool, nil
}

func loadPair(cert, key pemFile) (tls.Certificate, error) { return readPair(cert, key).parse() }

// pairFiles is the result of reading a certificate and its key.
type pairFiles struct {
	cert, key         pemFile
	certData, keyData []byte
	err               error // why either could not be read
}

func readPair(cert, key pemFile) pairFiles {
	f := pairFiles{cert: cert, key: key}
	if f.certData, f.err = cert.read(); f.err == nil {
		f.keyData, f.err = key.read()
	}
	return f
}

func (f pairFiles) parse() (tls.Certificate, error) {
	if f.err != nil {
		return tls.Certificate{}, f.err
	}
	pair, err := keyfiles.Pair(f.certData, f.keyData)
	if err != nil {
		return tls.Certificate{}, f.cert.invalid(err, "a certificate with the key that "+f.key.name+" names")
	}
	return pair, nil
}
