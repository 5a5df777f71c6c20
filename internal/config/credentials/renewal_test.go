package credentials

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"crypto/x509/pkix"
	"errors"
	"net"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"ticketing.example/cmd/ticketing/certs"
	"ticketing.example/internal/config/setting"
)

const day = 24 * time.Hour

var today = time.Date(2030, 1, 1, 0, 0, 0, 0, time.UTC)

// issue signs a certificate for hosts, or a CA if there are none. All CAs have one name. The times are relative to today.
func issue(t *testing.T, by *certs.CA, from, to time.Duration, hosts ...string) *certs.CA {
	t.Helper()
	c, err := by.Sign(&x509.Certificate{
		Subject: pkix.Name{CommonName: "test" + strings.Join(hosts, "")}, NotBefore: today.Add(from), NotAfter: today.Add(to),
		DNSNames: hosts, IsCA: hosts == nil, BasicConstraintsValid: true,
	})
	if err != nil {
		t.Fatal(err)
	}
	return &certs.CA{Certificate: c}
}

type files struct{ cert, key []byte }

func encode(chain ...*certs.CA) (f files) {
	for _, c := range slices.Backward(chain) {
		cert, key, _ := certs.EncodePEM(&c.Certificate)
		f = files{append(cert, f.cert...), key}
	}
	return f
}

func (f files) install(t *testing.T) *ServerTLS {
	t.Helper()
	dir := t.TempDir()
	s := &ServerTLS{Cert: setting.Text{Given: true, Value: filepath.Join(dir, "cert")}, Key: setting.Text{Given: true, Value: filepath.Join(dir, "key")}}
	if err := errors.Join(os.WriteFile(s.Cert.Value, f.cert, 0o600), os.WriteFile(s.Key.Value, f.key, 0o600)); err != nil {
		t.Fatal(err)
	}
	return s
}

func TestDue(t *testing.T) {
	for life, window := range map[time.Duration]time.Duration{365 * day: 21 * day, 40 * day: 10 * day, day: 6 * time.Hour} {
		c := Chain{{NotBefore: today.Add(-life), NotAfter: today}}
		for left, want := range map[time.Duration]string{window: "", window - 1: "expires at 2030-01-01T", 0: "expires at", -1: "expired at 2030-01-01T"} {
			now := today.Add(-left)
			if got := c.Warning(PeerRole, now); !strings.Contains(got, want) || c.IsDue(now) != (want != "") || (got == "") != (want == "") {
				t.Errorf("%v of %v left: due %v, %q", left, life, c.IsDue(now), got)
			}
		}
	}
}

func TestOnlyIssuersCount(t *testing.T) {
	root, next, past := issue(t, &certs.CA{}, -900*day, 10*day), issue(t, &certs.CA{}, 0, 900*day), issue(t, &certs.CA{}, -900*day, -day)
	intermediate := issue(t, root, -900*day, 15*day)
	presented := []*x509.Certificate{issue(t, intermediate, 0, 90*day, "a").Leaf, past.Leaf, intermediate.Leaf}
	for left, trusted := range map[time.Duration][]*x509.Certificate{15 * day: nil, 10 * day: {next.Leaf, past.Leaf, root.Leaf}} {
		c := NewChain(presented, trusted)
		if warning := c.Warning(ServerRole, today); c.Expires().Sub(today) != left || !strings.HasPrefix(warning, "a CA of the server certificate expires") {
			t.Errorf("want %v left: expires %v, %q", left, c.Expires(), warning)
		}
	}
}

func TestRenewal(t *testing.T) {
	root := issue(t, &certs.CA{}, -900*day, 900*day)
	ca, other := issue(t, root, -900*day, 900*day), issue(t, root, -900*day, 900*day)
	served := Chain{issue(t, ca, -80*day, day, "a", "*.b").Leaf, ca.Leaf}
	leaf := issue(t, ca, 0, 90*day, "A", "*.b", "c")
	good := encode(leaf, ca)
	damaged := []byte("-----BEGIN CERTIFICATE-----\nMIIB\n-----END CERTIFICATE-----\n")
	for name, c := range map[string]struct {
		files
		problem               string
		whileDue, onceExpired bool
	}{
		"renewed":              {good, "", true, true},
		"expires no later":     {encode(issue(t, ca, 0, day, "a", "*.b"), ca), "", false, false},
		"not valid yet":        {encode(issue(t, ca, 2*day, 90*day, "a", "*.b"), ca), "valid only from", false, false},
		"another key":          {files{good.cert, encode(ca).key}, "does not match", false, false},
		"empty":                {files{nil, good.key}, "TLS_CERT_FILE", false, false},
		"half a chain":         {files{good.cert[:len(good.cert)-100], good.key}, "incomplete", false, false},
		"a damaged block":      {files{slices.Concat(good.cert, damaged), good.key}, "incomplete", false, false},
		"without intermediate": {encode(leaf), "another issuer", false, true},
		"another issuer":       {encode(issue(t, other, 0, 90*day, "a", "*.b"), other), "another issuer", false, true},
		"fewer names":          {encode(issue(t, ca, 0, 90*day, "a", "x.b"), ca), "fewer names", false, true},
	} {
		s := c.install(t)
		pair, err := s.Renewal(served, today.Add(day))
		if (pair != nil) != c.whileDue || (err == nil) != (c.problem == "") || err != nil && !strings.Contains(err.Error(), c.problem) {
			t.Errorf("%s, while due: taken %v, %v", name, pair != nil, err)
		}
		if pair, err := s.Renewal(served, today.Add(day+1)); (pair != nil) != c.onceExpired {
			t.Errorf("%s, once expired: taken %v, %v", name, pair != nil, err)
		}
	}
}

func TestASuccessorThatExpiresEarlierWaits(t *testing.T) {
	ca := issue(t, &certs.CA{}, -900*day, 900*day)
	served := Chain{issue(t, ca, -70*day, 20*day, "a").Leaf, ca.Leaf}
	for left, problem := range map[time.Duration]string{
		-time.Second: "valid only from", 20*day - time.Second: "expires earlier, at 2030-01-20T23:59:59Z", 20*day + time.Second: "",
	} {
		pair, err := encode(issue(t, ca, -day, left, "a"), ca).install(t).Renewal(served, today)
		if taken := problem == ""; (pair != nil) != taken || (err == nil) != taken || !taken && !strings.Contains(err.Error(), problem) {
			t.Errorf("%v left: taken %v, %v", left, pair != nil, err)
		}
	}
}

func TestASuccessorThatClientsMayRefuseWaits(t *testing.T) {
	type template = x509.Certificate
	ca := issue(t, &certs.CA{}, -900*day, 900*day)
	sign := func(c template, curve elliptic.Curve, left time.Duration) (leaf certs.CA) {
		c.NotBefore, c.NotAfter = today.Add(-80*day), today.Add(left)
		key, _ := ecdsa.GenerateKey(curve, rand.Reader)
		der, err := x509.CreateCertificate(rand.Reader, &c, ca.Leaf, key.Public(), ca.PrivateKey)
		if err != nil {
			t.Fatal(err)
		}
		leaf.Certificate.Certificate, leaf.PrivateKey = [][]byte{der}, key
		return leaf
	}
	usual, name := elliptic.P256(), pkix.Name{CommonName: "a"}
	check := func(what string, c template, curve elliptic.Curve, want bool) {
		old, next := sign(template{Subject: name}, usual, day), sign(c, curve, 90*day)
		pair, err := encode(&next).install(t).Renewal(ChainOf(&old.Certificate), today)
		if (pair != nil) != want || (err == nil) != want {
			t.Errorf("%s: taken %v, %v", what, pair != nil, err)
		}
	}
	for what, c := range map[string]template{
		"the same":                      {Subject: name},
		"for servers only":              {Subject: name, KeyUsage: x509.KeyUsageDigitalSignature, ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth}},
		"the common name as a DNS name": {DNSNames: []string{"a"}},
	} {
		check(what, c, usual, true)
	}
	for what, c := range map[string]template{
		"for clients only":     {Subject: name, ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageClientAuth}},
		"not for signatures":   {Subject: name, KeyUsage: x509.KeyUsageContentCommitment},
		"a critical extension": {Subject: name, ExtraExtensions: []pkix.Extension{{Id: []int{1, 2, 3}, Critical: true}}},
		"another signature":    {Subject: name, SignatureAlgorithm: x509.ECDSAWithSHA512},
		"another common name":  {Subject: pkix.Name{CommonName: "b"}},
		"a hidden common name": {Subject: name, DNSNames: []string{"b"}},
	} {
		check(what, c, usual, false)
	}
	check("another curve", template{Subject: name}, elliptic.P224(), false)
	ca.Leaf.SubjectKeyId = nil
	check("an issuer without a key ID", template{Subject: name}, usual, false)
}

// Clients trust a self-signed certificate itself, so they would refuse its successor.
func TestSelfSignedHasAnotherIssuer(t *testing.T) {
	old, next := issue(t, &certs.CA{}, -80*day, day, "a"), issue(t, &certs.CA{}, 0, 90*day, "a")
	if ChainOf(&next.Certificate).leadsToRootOf(ChainOf(&old.Certificate)) {
		t.Error("the issuers count as equal")
	}
}

func TestEveryKindOfNameCounts(t *testing.T) {
	for kind, naming := range map[string]func(string) *x509.Certificate{
		"IP": func(host string) *x509.Certificate {
			return &x509.Certificate{IPAddresses: []net.IP{net.ParseIP(host)}}
		},
		"URI": func(host string) *x509.Certificate { return &x509.Certificate{URIs: []*url.URL{{Host: host}}} },
	} {
		for host, want := range map[string]bool{"10.0.0.1": true, "10.0.0.2": false} {
			if got := hasNamesOf(naming(host), naming("10.0.0.1")); got != want {
				t.Errorf("%s: %s has the names of 10.0.0.1: %v", kind, host, got)
			}
		}
	}
}

// A CA that was extended with its old key may be in the file twice.
func TestTheLaterCopyOfACACounts(t *testing.T) {
	ca := issue(t, &certs.CA{}, -900*day, 50*day)
	expired := *ca.Leaf
	expired.NotAfter = today.Add(-day)
	presented := []*x509.Certificate{issue(t, ca, 0, 90*day, "a").Leaf}
	for _, trusted := range [][]*x509.Certificate{{&expired, ca.Leaf}, {ca.Leaf, &expired}} {
		if got := NewChain(presented, trusted).Expires(); !got.Equal(ca.Leaf.NotAfter) {
			t.Errorf("expires at %v, want %v", got, ca.Leaf.NotAfter)
		}
	}
}

// Clients that trust the root itself ignore its cross-signed copy, so they are still served after that has expired.
func TestAnExpiredCrossSignedRoot(t *testing.T) {
	for expired, counts := range map[time.Duration]bool{-81 * day: false, -79 * day: true} {
		root := issue(t, issue(t, &certs.CA{}, -900*day, expired), -900*day, expired)
		ca := issue(t, root, -900*day, 900*day)
		cfg, err := encode(issue(t, ca, -80*day, 50*day, "a"), ca, root).install(t).Load()
		if err != nil {
			t.Fatal(err)
		}
		served := ChainOf(&cfg.Certificates[0])
		if warning := served.Warning(ServerRole, today); served.IsDue(today) != counts || strings.Contains(warning, "if they rely on") != counts {
			t.Errorf("expired at %v: %q", expired, warning)
		}
		staged := issue(t, issue(t, &certs.CA{}, 0, 900*day), 0, 90*day, "a")
		if pair, _ := encode(staged).install(t).Renewal(served, today); pair != nil {
			t.Errorf("expired at %v: a certificate of another CA was taken", expired)
		}
		if pair, err := encode(issue(t, ca, 0, 90*day, "a"), ca, root).install(t).Renewal(served, today.Add(50*day+1)); pair == nil {
			t.Errorf("expired at %v: the renewal was not taken: %v", expired, err)
		}
	}
}

func TestTheDirectIssuerAlwaysCounts(t *testing.T) {
	ca := issue(t, &certs.CA{}, -900*day, -day)
	pair := issue(t, ca, 0, 90*day, "a").Certificate
	pair.Certificate = append(pair.Certificate, ca.Leaf.Raw)
	if got := ChainOf(&pair).Expires(); !got.Equal(ca.Leaf.NotAfter) {
		t.Errorf("expires at %v, want %v", got, ca.Leaf.NotAfter)
	}
}

func TestAnotherIntermediateUnderTheSameRoot(t *testing.T) {
	newCA := func(by *certs.CA, name string) *certs.CA {
		c, err := by.Sign(&x509.Certificate{
			Subject: pkix.Name{CommonName: name}, NotBefore: today.Add(-900 * day), NotAfter: today.Add(900 * day), IsCA: true, BasicConstraintsValid: true,
		})
		if err != nil {
			t.Fatal(err)
		}
		return &certs.CA{Certificate: c}
	}
	root, namesake := newCA(&certs.CA{}, "X1"), newCA(&certs.CA{}, "X1")
	r10, r11, crossSigned, foreign := newCA(root, "R10"), newCA(root, "R11"), newCA(root, "YR"), newCA(namesake, "R10")
	yr1, yr2 := newCA(crossSigned, "YR1"), newCA(crossSigned, "YR2")
	type cas = []*certs.CA // the issuer, and the CAs in the file
	for what, c := range map[string]struct {
		old, next cas
		taken     bool
	}{
		"a sibling":                 {cas{r10, r10}, cas{r11, r11}, true},
		"below a cross-signed root": {cas{yr1, yr1, crossSigned}, cas{yr2, yr2, crossSigned}, true},
		"a longer chain":            {cas{r10, r10}, cas{yr1, yr1, crossSigned}, true},
		"a shorter chain":           {cas{yr1, yr1, crossSigned}, cas{r10, r10}, true},
		"the root in both files":    {cas{r10, r10, root}, cas{r11, r11, root}, true},
		"the root in the old file":  {cas{r10, r10, root}, cas{r11, r11}, true},
		"another root":              {cas{r10, r10}, cas{foreign, foreign}, false},
		"another root in the file":  {cas{r10, r10, root}, cas{foreign, foreign, namesake}, false},
		"an unrelated old root":     {cas{r10, r10, root}, cas{foreign, foreign, root}, false},
		"no cross-signature":        {cas{yr1, yr1, crossSigned}, cas{yr2, yr2}, false},
		"no intermediate":           {cas{r10, r10}, cas{r11}, false},
		"no root is known":          {cas{r10}, cas{r11, r11}, false},
	} {
		write := func(by cas, left time.Duration) *ServerTLS {
			return encode(slices.Concat(cas{issue(t, by[0], -80*day, left, "a")}, by[1:])...).install(t)
		}
		served, err := write(c.old, day).Load()
		if err != nil {
			t.Fatal(err)
		}
		pair, err := write(c.next, 90*day).Renewal(ChainOf(&served.Certificates[0]), today)
		if (pair != nil) != c.taken || (err == nil) != c.taken {
			t.Errorf("%s: taken %v, %v", what, pair != nil, err)
		}
	}
}

// Clients may trust only the intermediate, so a new one waits for as long as that costs the other clients nothing.
func TestANewIntermediateWaitsForTheLastHour(t *testing.T) {
	const issued = -80 * day
	newCA := func(by *certs.CA, name string, from, to time.Duration) *certs.CA {
		c, err := by.Sign(&x509.Certificate{
			Subject: pkix.Name{CommonName: name}, NotBefore: today.Add(from), NotAfter: today.Add(to), IsCA: true, BasicConstraintsValid: true,
		})
		if err != nil {
			t.Fatal(err)
		}
		return &certs.CA{Certificate: c}
	}
	root := newCA(&certs.CA{}, "root", -900*day, 900*day)
	reissue := func(ca certs.CA) *certs.CA {
		template := *ca.Leaf
		template.NotBefore = today.Add(-day)
		der, err := x509.CreateCertificate(rand.Reader, &template, root.Leaf, template.PublicKey, root.PrivateKey)
		if err != nil {
			t.Fatal(err)
		}
		ca.Certificate.Certificate = [][]byte{der}
		return &ca
	}
	usual, expiring := newCA(root, "issuing", -900*day, 900*day), newCA(root, "issuing", -900*day, time.Hour)
	prepared, young := newCA(root, "issuing", issued, 900*day), newCA(root, "issuing", issued+time.Second, 900*day)
	type cas = []*certs.CA
	for what, c := range map[string]struct {
		old   *certs.CA
		left  time.Duration
		next  cas
		taken bool
	}{
		"a new intermediate":         {usual, 20 * day, cas{young}, false},
		"with the root in the file":  {usual, 20 * day, cas{young, root}, false},
		"before the last hour":       {usual, time.Hour + time.Second, cas{young}, false},
		"in the last hour":           {usual, time.Hour, cas{young}, true},
		"in the old CA's last hour":  {expiring, 20 * day, cas{young}, true},
		"one that was prepared":      {usual, 20 * day, cas{prepared}, true},
		"the old one, extended":      {usual, 20 * day, cas{reissue(*usual)}, true},
		"the root, extended":         {usual, 20 * day, cas{prepared, reissue(*root)}, true},
		"the first one below a root": {root, 20 * day, cas{young}, true},
	} {
		served := Chain{issue(t, c.old, issued, c.left, "a").Leaf, c.old.Leaf}
		next := slices.Concat(cas{issue(t, c.next[0], 0, 90*day, "a")}, c.next)
		pair, err := encode(next...).install(t).Renewal(served, today)
		warns := err != nil && strings.Contains(err.Error(), "a new intermediate CA")
		if (pair != nil) != c.taken || warns == c.taken {
			t.Errorf("%s: taken %v, %v", what, pair != nil, err)
		}
	}
}

// Clients apply the constraints of the root, also if only the old file has it.
func TestTheRootOfTheOldFileConstrainsTheSuccessor(t *testing.T) {
	for name, taken := range map[string]bool{"b.example": true, "b.test": false} {
		signed, err := new(certs.CA).Sign(&x509.Certificate{
			Subject: pkix.Name{CommonName: "root"}, NotBefore: today.Add(-900 * day), NotAfter: today.Add(900 * day),
			IsCA: true, BasicConstraintsValid: true, PermittedDNSDomains: []string{"example"},
		})
		if err != nil {
			t.Fatal(err)
		}
		root := &certs.CA{Certificate: signed}
		first, second := issue(t, root, -900*day, 900*day), issue(t, root, -900*day, 900*day)
		served := Chain{issue(t, first, -80*day, day, "a.example").Leaf, first.Leaf, root.Leaf}
		pair, err := encode(issue(t, second, -day, 90*day, "a.example", name), second).install(t).Renewal(served, today)
		if (pair != nil) != taken || (err == nil) != taken {
			t.Errorf("with the name %s: taken %v, %v", name, pair != nil, err)
		}
	}
}
