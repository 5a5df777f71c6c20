package gateway

import (
	"bufio"
	"crypto/tls"
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"syscall"
	"testing"

	"ticketing.example/internal/base/sys"
	"ticketing.example/internal/test/servertest"
)

func rawRequest(op, body string) string {
	return fmt.Sprintf("POST /v1/%s HTTP/1.1\r\nHost: h\r\nContent-Length: %d\r\n\r\n%s", op, len(body), body)
}

// eachTransport runs a test without and with TLS. wait queues a writer for a key that a reader holds.
func eachTransport(t *testing.T, f func(t *testing.T, s *servertest.Server, c *caller, wait func(key, behind string) (net.Conn, uint64))) {
	for _, scheme := range []string{"http", "https"} {
		t.Run(scheme, func(t *testing.T) {
			t.Parallel()
			ca := servertest.NewCA(t)
			var settings []string
			if cert := ca.Issue("server"); scheme == "https" {
				settings = []string{"TLS_CERT_FILE=" + cert.CertFile, "TLS_KEY_FILE=" + cert.KeyFile}
			}
			s, c := start(t, settings...)
			addr := strings.TrimPrefix(c.url, "http://")
			if scheme == "https" {
				c.useTLS(ca)
			}
			f(t, s, c, func(key, behind string) (net.Conn, uint64) {
				reader := c.want("ok", "acquire", `{"key":%q,"shared":true,"lease_seconds":250}`, key)
				conn := dialWith(t, addr, "")
				if host, _, _ := net.SplitHostPort(addr); scheme == "https" {
					conn = tls.Client(conn, &tls.Config{RootCAs: ca.Pool, ServerName: host})
				}
				io.WriteString(conn, rawRequest("acquire", fmt.Sprintf(`{"key":%q,"wait_seconds":600}`, key)))
				awaitWaiters(t, s, key, 1)
				if _, err := io.WriteString(conn, behind); err != nil {
					t.Fatalf("sending %d bytes behind the request: %v", len(behind), err)
				}
				return conn, reader.Token
			})
		})
	}
}

var (
	pipelined = rawRequest("inspect", `{"key":"k"}`)
	flood     = strings.Repeat(pipelined, 1<<20/len(pipelined)) // more than the socket takes, so a FIN cannot follow
)

func TestGoneCallerLeavesWhateverItSent(t *testing.T) {
	eachTransport(t, func(t *testing.T, s *servertest.Server, c *caller, wait func(key, behind string) (net.Conn, uint64)) {
		for key, behind := range map[string]string{"crlf": "\r\n", "pipelined": pipelined, "flood": flood} {
			conn, _ := wait(key, behind)
			conn.Close()
			awaitWaiters(t, s, key, 0)
			c.want("ok", "acquire", `{"key":%q,"shared":true}`, key)
		}
	})
}

func TestPresentCallerStaysWhateverItSent(t *testing.T) {
	eachTransport(t, func(t *testing.T, s *servertest.Server, c *caller, wait func(key, behind string) (net.Conn, uint64)) {
		nearLimit := "\r\n" + strings.Repeat(pipelined, 16_000/len(pipelined))
		for key, behind := range map[string]string{"pipelined": nearLimit, "flood": strings.Repeat(flood, 16)} {
			conn, token := wait(key, behind)
			gone, _ := wait(key+"-gone", "\r\n") // this waiter's removal shows that the callers were checked
			gone.Close()
			awaitWaiters(t, s, key+"-gone", 0)
			c.want("ok", "release", `{"key":%q,"token":"%d"}`, key, token)
			responses := bufio.NewReader(conn)
			for more, n := true, 0; more && n < 2; n++ {
				resp, err := http.ReadResponse(responses, nil)
				if err != nil || resp.StatusCode != http.StatusOK || resp.Close != (key == "flood") {
					t.Fatalf("%s: response %d: %+v, %v", key, n, resp, err)
				}
				io.Copy(io.Discard, resp.Body)
				more = !resp.Close
			}
		}
	})
}

func TestFloodIsDiscardedFromTheSecondCheckOn(t *testing.T) {
	pair, err := syscall.Socketpair(syscall.AF_UNIX, syscall.SOCK_STREAM|syscall.SOCK_NONBLOCK|syscall.SOCK_CLOEXEC, 0)
	if err != nil {
		t.Fatal(err)
	}
	sender, receiver := pair[0], pair[1]
	defer syscall.Close(sender)
	defer syscall.Close(receiver)
	var drain floodDrain
	for _, step := range []struct {
		name         string
		sent, unread int
		discarded    bool
	}{
		{"at the limit", maxPipelined, maxPipelined, false},
		{"still at the limit", 0, maxPipelined, false},
		{"first check of a flood", 1, maxPipelined + 1, false},
		{"second check", 0, 0, true},
		{"a remainder", 1, 0, true},
		{"more than one read", 4 * maxPipelined, 0, true},
	} {
		if n, err := syscall.Write(sender, make([]byte, step.sent)); n != step.sent {
			t.Fatalf("%s: sent %d of %d bytes: %v", step.name, n, step.sent, err)
		}
		drain.check(receiver)
		if unread := sys.Unread(receiver); unread != step.unread || drain.discarded != step.discarded {
			t.Fatalf("%s: %d bytes unread, discarded %t; want %d, %t", step.name, unread, drain.discarded, step.unread, step.discarded)
		}
	}
}
