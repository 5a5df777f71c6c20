package credentials

import (
	"crypto/tls"
	"testing"
	"testing/synctest"
	"time"

	"ticketing.example/internal/certs"
)

func TestASlowReadServesALaterConnection(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		old, renewed := new(tls.Certificate), new(tls.Certificate)
		disk, warnings, begun := make(chan *tls.Certificate), 0, time.Now()
		defer close(disk)
		p := &renewingPair{last: old, warn: func(error) { warnings++ }, load: func(*tls.Certificate, time.Time) (*tls.Certificate, error) { return <-disk, nil }}
		for range 2 {
			if p.current() != old {
				t.Error("the last pair was not used")
			}
		}
		disk <- renewed
		synctest.Wait()
		if got := p.current(); got != renewed || warnings != 1 || time.Since(begun) != 3*readWait {
			t.Errorf("renewed: %v, with %d warnings after %v", got == renewed, warnings, time.Since(begun))
		}
	})
}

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
