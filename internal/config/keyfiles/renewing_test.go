package keyfiles

import (
	"crypto/tls"
	"testing"
	"testing/synctest"
	"time"
)

func TestASlowReadServesALaterConnection(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		old, renewed := new(tls.Certificate), new(tls.Certificate)
		disk, warnings, begun := make(chan *tls.Certificate), 0, time.Now()
		defer close(disk)
		warn := func(error) { warnings++ }
		p := NewRenewingPair(old, func(*tls.Certificate, time.Time) (*tls.Certificate, error) { return <-disk, nil })
		for range 2 {
			if p.current(warn) != old {
				t.Error("the last pair was not used")
			}
		}
		disk <- renewed
		synctest.Wait()
		if got := p.current(warn); got != renewed || warnings != 1 || time.Since(begun) != 3*readWait {
			t.Errorf("renewed: %v, with %d warnings after %v", got == renewed, warnings, time.Since(begun))
		}
	})
}
