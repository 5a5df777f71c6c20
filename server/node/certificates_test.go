package node

import (
	"crypto/tls"
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"ticketing.example/internal/config/credentials"
	"ticketing.example/internal/test/servertest"
)

// logLines receives the lines of a log.
type logLines chan string

func (l logLines) Write(line []byte) (int, error) {
	l <- string(line)
	return len(line), nil
}

func TestTheCertificateWarningRepeatsDaily(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const day = 24 * time.Hour
		begun, lines := time.Now(), make(logLines, 1)
		due := servertest.NewCA(t).IssueFor("due", begun.Add(-80*day), begun.Add(10*day), servertest.Host)
		n := &node{log: slog.New(slog.NewTextHandler(lines, nil))}
		n.TLS, n.Server.TLS = new(credentials.ServerTLS), &tls.Config{Certificates: []tls.Certificate{due.Certificate}}
		n.certificates.init(&n.Config)
		go n.watchCertificates(t.Context())
		for _, want := range []time.Duration{0, day} {
			select {
			case line := <-lines:
				if time.Since(begun) != want || !strings.Contains(line, "due for renewal") {
					t.Errorf("after %v, want %v: %s", time.Since(begun), want, line)
				}
			case <-time.After(day + time.Minute):
				t.Errorf("no warning after %v", want)
			}
		}
	})
}
