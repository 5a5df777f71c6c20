package gateway

import (
	"bufio"
	"crypto/tls"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"ticketing.example/internal/base/connlimit"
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

// watchedSocket is a connection whose request waits.
type watchedSocket struct {
	t        *testing.T
	sender   net.Conn
	receiver *net.TCPConn
}

func newWatchedSocket(t *testing.T) watchedSocket {
	ln, err := Listen("127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer ln.Close()
	sender := dialWith(t, ln.Addr().String(), "")
	conn, err := ln.Accept()
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { conn.Close() })
	r := httptest.NewRequestWithContext(connlimit.ConnContext(t.Context(), conn), "POST", "/", nil)
	_, stop := new(Gateway).watchCaller(t.Context(), httptest.NewRecorder(), r)
	t.Cleanup(stop)
	return watchedSocket{t, sender, conn.(*net.TCPConn)}
}

func (s watchedSocket) wantDiscarded(size int) {
	s.t.Helper()
	raw, err := s.receiver.SyscallConn()
	if err == nil {
		_, err = s.sender.Write(make([]byte, size))
	}
	if err != nil {
		s.t.Fatal(err)
	}
	var unread int
	if !servertest.Until(func() bool {
		return raw.Control(func(fd uintptr) { unread = sys.Unread(int(fd)) }) == nil && unread == 0
	}) {
		s.t.Fatalf("%d of %d bytes stay unread, want 0", unread, size)
	}
}

func TestRemainderOfAFloodIsDiscarded(t *testing.T) {
	s := newWatchedSocket(t)
	s.wantDiscarded(maxPipelined + 1)
	s.wantDiscarded(1)
}

func TestFewBytesThatFillTheBufferAreDiscarded(t *testing.T) {
	s := newWatchedSocket(t)
	if err := s.receiver.SetReadBuffer(maxPipelined / 2); err != nil { // Linux doubles it
		t.Fatal(err)
	}
	s.wantDiscarded(maxPipelined * 3 / 4)
}
