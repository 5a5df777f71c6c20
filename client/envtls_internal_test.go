package client

import (
	"crypto/tls"
	"testing"
	"time"

	"ticketing.example/internal/test/servertest"
)

// The conformance kit cannot see this check: after a server's refusal, the client falls back to the old pair too.
func TestARenewedPairIsUsedOnlyWhileItIsValid(t *testing.T) {
	from := time.Now().Truncate(time.Second)
	until := from.Add(time.Minute)
	renewed := servertest.NewCA(t).IssueFor("client", from, until, servertest.Host)
	files := pairFiles{&envFile{certVariable, renewed.CertFile}, &envFile{keyVariable, renewed.KeyFile}}
	last := &tls.Certificate{Certificate: [][]byte{{1}}}
	for now, want := range map[time.Time]bool{from.Add(-time.Second): false, from: true, until: true, until.Add(time.Second): false} {
		_, err := files.loadRenewal(last, now)
		if used := err == nil; used != want {
			t.Errorf("%v after its validity begins, the pair is used: %v, want %v; error: %v", now.Sub(from), used, want, err)
		}
	}
}
