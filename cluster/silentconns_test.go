package cluster

import (
	"bufio"
	"errors"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"ticketing.example/internal/base/connlimit"
	"ticketing.example/internal/test/servertest"
)

// The peer port keeps at most MaxSilentConns silent connections open, and still answers a hello beside them.
func TestSilentConnectionsAreLimited(t *testing.T) {
	t.Parallel()
	for _, with := range []string{"plaintext", "TLS", "an answered request", "half a request"} {
		t.Run(with, func(t *testing.T) {
			t.Parallel()
			change := []func(*Config){func(c *Config) { c.requestTimeout = time.Hour }}
			if with == "TLS" {
				change = append(change, withCertificates(t))
			}
			n := startCluster(t, 1, change...).awaitLeader()
			client := &http.Client{Transport: n.links.client.Transport}
			client.Timeout = 20 * time.Second
			conns := openSilentConns(t, n.cfg.ListenAddr(), with)
			if _, err := sendHello(t.Context(), client, n.cfg.scheme()+"://"+n.cfg.ListenAddr(), n.hello()); err != nil {
				t.Errorf("beside them: %v", err)
			}
			for end := time.Now().Add(servertest.Timeout); len(conns) > MaxSilentConns && time.Now().Before(end); {
				conns = slices.DeleteFunc(conns, func(c net.Conn) bool { return isClosedWithin(c, time.Millisecond) })
			}
			if n := len(conns); n > MaxSilentConns || n < MaxSilentConns-1 { // the request beside them took one place
				t.Errorf("%d connections that say nothing are open, want %d", n, MaxSilentConns)
			}
		})
	}
}

// isClosedWithin reports whether the other side closes a connection in time.
func isClosedWithin(c net.Conn, timeout time.Duration) bool {
	c.SetReadDeadline(time.Now().Add(timeout))
	_, err := io.Copy(io.Discard, c)
	return !errors.Is(err, os.ErrDeadlineExceeded)
}

// openSilentConns opens 4 × MaxSilentConns connections. Each sends "half a request" or "an answered request" if with
// says so, and then nothing.
func openSilentConns(t *testing.T, addr, with string) (conns []net.Conn) {
	t.Helper()
	for range 4 * MaxSilentConns {
		c, err := net.Dial("tcp", addr)
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { c.Close() })
		conns = append(conns, c)
		switch with {
		case "half a request":
			if _, err := io.WriteString(c, "POST "+helloPath+" HTTP/1.1\r\nHost: "+servertest.Host+"\r\nContent-Length: 100\r\n\r\n{"); err != nil {
				t.Fatal(err)
			}
		case "an answered request":
			if _, err := io.WriteString(c, "HEAD / HTTP/1.1\r\nHost: "+servertest.Host+"\r\n\r\n"); err != nil {
				t.Fatal(err)
			}
			resp, err := http.ReadResponse(bufio.NewReader(c), &http.Request{Method: http.MethodHead})
			if err != nil {
				t.Fatalf("reading the response to HEAD: %v", err)
			}
			if resp.Close {
				t.Fatalf("the response to HEAD (%s) closes the connection, want it kept open", resp.Status)
			}
		}
	}
	return conns
}

// A request that stops in its middle does not keep its connection.
func TestIncompleteRequestsTimeOut(t *testing.T) {
	t.Parallel()
	n := startCluster(t, 1, func(c *Config) { c.requestTimeout = time.Second }).awaitLeader()
	for _, path := range []string{helloPath, "/raft", operatorsPath + "/keys/free", "/nothing"} {
		t.Run(path, func(t *testing.T) {
			t.Parallel()
			c, err := net.Dial("tcp", n.cfg.ListenAddr())
			if err != nil {
				t.Fatal(err)
			}
			defer c.Close()
			if _, err := io.WriteString(c, "POST "+path+" HTTP/1.1\r\nHost: "+servertest.Host+"\r\nContent-Length: 100\r\n\r\n{"); err != nil {
				t.Fatal(err)
			}
			if !isClosedWithin(c, servertest.Timeout) {
				t.Error("it is still open")
			}
		})
	}
}

// The peer port reads at most maxBody bytes of a request. It has no route that streams a snapshot to the disk, because
// snapshots arrive as messages.
func TestLongRequestsAreRefused(t *testing.T) {
	t.Parallel()
	var read int64
	var err error
	request := httptest.NewRequest(http.MethodPost, "/raft", strings.NewReader(strings.Repeat("x", maxBody+1)))
	limitRequests(connlimit.New(1, connlimit.IgnoreServing), 0, http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) { read, err = io.Copy(io.Discard, r.Body) })).
		ServeHTTP(httptest.NewRecorder(), request)
	if read != maxBody || err == nil {
		t.Errorf("%d bytes are read: %v", read, err)
	}
	n := startCluster(t, 1).awaitLeader()
	resp, err := http.Post("http://"+n.cfg.ListenAddr()+"/raft/snapshot", "", nil)
	if err != nil {
		t.Fatal(err)
	}
	resp.Body.Close()
	if resp.StatusCode != http.StatusNotFound {
		t.Errorf("a file is taken: %s", resp.Status)
	}
}
