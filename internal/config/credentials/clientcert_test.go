package credentials

import (
	"crypto/tls"
	"testing"
	"testing/synctest"

	"ticketing.example/cmd/ticketing/certs"
)

func TestOnlyChangedFilesAreWorthAWarning(t *testing.T) {
	const century = 36500 * day
	expired := func() *ServerTLS { return encode(issue(t, &certs.CA{}, -2*century, -century, "a")).install(t) }
	first, second := expired(), expired()
	c := ClientTLS{CA: first.Cert, Cert: first.Cert, Key: first.Key}
	cfg, err := c.Load()
	if err != nil {
		t.Fatal(err)
	}
	synctest.Test(t, func(t *testing.T) { // no read is slow in virtual time
		warnings := 0
		c.FollowRenewals(cfg, func(error) { warnings++ })
		for want, onDisk := range []*ServerTLS{first, second} {
			c.Cert, c.Key = onDisk.Cert, onDisk.Key
			_, err := cfg.GetClientCertificate(new(tls.CertificateRequestInfo))
			if err != nil || warnings != want {
				t.Errorf("%d warnings, want %d; %v", warnings, want, err)
			}
		}
	})
}
