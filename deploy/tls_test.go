package deploy

import (
	"crypto/tls"
	"errors"
	"io"
	"os"
	"strings"
	"syscall"
	"testing"

	"ticketing.example/internal/test/servertest"
)

// TLS works under the limits of the unit, with a key that root owns and the
// service's group may read.
func TestTLSInItsCell(t *testing.T) {
	c := newCell(t, readUnit(t))
	authority := servertest.NewCA(t)
	own := authority.Issue("server")
	for to, from := range map[string]string{c.Etc + "/cert.pem": own.CertFile, c.Etc + "/key.pem": own.KeyFile} {
		text, err := os.ReadFile(from)
		if err != nil {
			t.Fatal(err)
		}
		if err := errors.Join(os.WriteFile(to, text, 0o640), os.Chown(to, 0, c.User)); err != nil {
			t.Fatal(err)
		}
	}
	c.Env = append(c.Env, "TLS_CERT_FILE=/etc/ticketing/cert.pem", "TLS_KEY_FILE=/etc/ticketing/key.pem")
	m := newManager(t, c.Run)
	n := start(t, c.command(t))
	m.awaits("READY=1")
	for range 2 { // the second with what a reload has read
		conn, err := tls.Dial("tcp", n.Client, &tls.Config{RootCAs: authority.Pool})
		if err != nil {
			t.Fatal(err)
		}
		var greeting [17]byte
		if _, err := io.ReadFull(conn, greeting[:]); err != nil || !strings.HasPrefix(string(greeting[:]), "SHA-256 ") {
			t.Errorf("greeting %q, %v", greeting, err)
		}
		conn.Close()
		n.Signal(syscall.SIGHUP)
		m.awaits("RELOADING=1")
		m.awaits("READY=1")
	}
	n.Signal(syscall.SIGTERM)
	n.Exits(0)
}
