package gateway

import (
	"context"
	"crypto/tls"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"syscall"
	"testing"
	"time"

	"ticketing.example/client"
	"ticketing.example/internal/base/procs"
	"ticketing.example/internal/test/servertest"
)

func TestLocksAreSharedWithOtherProtocols(t *testing.T) {
	s, c := start(t)
	first := c.want("ok", "acquire", `{"key":"k","lease_seconds":200}`)
	c.want("timeout", "acquire", `{"key":"k"}`)
	servertest.Run(t, 10, "acquire", "k", "--wait=0s", "--addr="+s.Client)
	if a := c.want("ok", "extend", `{"key":"k","token":"%d","lease_seconds":600}`, first.Token); a.ValidMillis != 600_000 {
		t.Errorf("extended: %+v", a)
	}
	c.want("not_held", "extend", `{"key":"k","token":"%d","lease_seconds":7200}`, first.Token)
	servertest.Run(t, 0, "release", "k", fmt.Sprint(first.Token), "--addr="+s.Client)
	c.want("not_held", "release", `{"key":"k","token":"%d"}`, first.Token)

	set := c.want("ok", "acquire", `{"keys":["b","a"]}`)
	c.want("timeout", "acquire", `{"key":"b"}`)
	c.want("not_held", "release", `{"key":"a","token":"%d"}`, set.Token)
	c.want("ok", "extend", `{"keys":["b","a"],"token":"%d","lease_seconds":60}`, set.Token)
	c.want("ok", "release", `{"keys":["a","b"],"token":"%d"}`, set.Token)
	for range 2 {
		c.want("ok", "acquire", `{"key":"a","limit":2}`)
		reader := c.want("ok", "acquire", `{"key":"b","shared":true}`)
		c.want("ok", "extend", `{"key":"b","token":"%d","lease_seconds":60}`, reader.Token)
	}
	c.want("timeout", "acquire", `{"key":"a","limit":2}`)
	c.want("timeout", "acquire", `{"key":"b"}`)
}

// The wait outlasts the server's read and write timeouts, and the lease.
func TestValidityCountsFromArrival(t *testing.T) {
	t.Parallel()
	_, c := start(t)
	c.want("ok", "acquire", `{"key":"k","lease_seconds":11}`)
	sent := time.Now()
	a := c.want("ok", "acquire", `{"key":"k","wait_seconds":300,"lease_seconds":9}`)
	if left := time.Until(sent.Add(time.Duration(a.ValidMillis) * time.Millisecond)); left <= 0 || left > 9*time.Second {
		t.Errorf("valid for %d ms, of which %v are left", a.ValidMillis, left)
	}
}

func TestSlowRequestsAreClosed(t *testing.T) {
	t.Parallel()
	_, c := start(t)
	addr := strings.TrimPrefix(c.url, "http://")
	for conn, want := range map[net.Conn]string{
		dialWith(t, addr, ""): "", dialWith(t, addr, halfRequest): "HTTP/1.1 400",
		dialWith(t, addr, "GET / HTTP/1.1\r\nX: "+strings.Repeat("x", 2*maxHeaderBytes)): "HTTP/1.1 431",
	} {
		if got, err := io.ReadAll(conn); os.IsTimeout(err) || !strings.HasPrefix(string(got), want) {
			t.Errorf("%q, %v; want %q and a close", got, err, want)
		}
	}
}

const halfRequest = "POST /v1/acquire HTTP/1.1\r\nHost: h\r\nContent-Length: 99\r\n\r\n{"

func dialWith(t *testing.T, addr, text string) net.Conn {
	conn, err := net.Dial("tcp", addr)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { conn.Close() })
	conn.SetDeadline(time.Now().Add(servertest.Timeout))
	io.WriteString(conn, text)
	return conn
}

func TestBadInput(t *testing.T) {
	_, c := start(t, "MAX_HOLD=0s")
	keys := func(n int) string {
		return `{"keys":["` + strings.Join(strings.Split("ABCDEFGHIJKLMNOPQ"[:n], ""), `","`) + `"]}`
	}
	long := strings.Repeat("x", 129)
	for field, bodies := range map[string][]string{
		"": {``, `[]`, `null`, `{"key":"k"} {}`, `key=k`},
		"key": {`{}`, `{"key":null}`, `{"key":""}`, `{"key":"a b"}`, `{"key":"a\r"}`, `{"key":1}`, `{"key":"\ud800"}`, "{\"key\":\"\xff\"}",
			`{"key":"a","key":"b"}`, `{"key":"a","keys":["a"]}`, `{"key":"` + long + `"}`},
		"Key":           {`{"Key":"k"}`},
		"token":         {`{"key":"k","token":"1"}`},
		"keys":          {`{"keys":[]}`, `{"keys":["a","b","a"]}`, `{"keys":["a",null]}`, keys(17)},
		"wait_seconds":  {`{"wait_seconds":-1}`, `{"wait_seconds":86401}`, `{"wait_seconds":1.5}`, `{"wait_seconds":"1"}`},
		"lease_seconds": {`{"lease_seconds":0}`, `{"lease_seconds":251}`, `{"lease_seconds":1e999}`},
		"limit":         {`{"limit":0}`, `{"limit":65535}`, `{"keys":["a","b"],"limit":2}`},
		"slots":         {`{"slots":0}`, `{"slots":1025}`, `{"keys":["a","b"],"slots":1}`, `{"key":"k","slots":2,"limit":2}`, `{"key":"k","slots":2,"shared":true}`},
		"shared":        {`{"shared":1}`, `{"key":"k","shared":true,"limit":2}`},
		"name":          {`{"name":"a\nb"}`, `{"name":"` + long[:97] + `"}`},
	} {
		for _, body := range bodies {
			if a := c.want("bad_request", "acquire", "%s", body); a.Field != field {
				t.Errorf("%s: %+v, want the field %q", body, a, field)
			}
		}
	}
	c.want("ok", "acquire", "%s", keys(16))
	c.want("ok", "acquire", `{"key":%q,"name":%q,"wait_seconds":86400,"lease_seconds":250.0,"limit":65534}`, long[:128], long[:96])
	c.want("ok", "acquire", `{"key":"\ud83d\ude00\\ud800"}`)
	for _, size := range []int{preallocatedBodyBytes - 1, preallocatedBodyBytes, preallocatedBodyBytes + 1} {
		c.want("ok", "acquire", "%*s", size, fmt.Sprintf(`{"key":"size-%d"}`, size))
	}
	c.want("too_large", "acquire", "%*s", maxBodyBytes+1, `{"key":"k"}`)
	held := c.want("ok", "acquire", "%*s", maxBodyBytes, `{"key":"k"}`)
	c.want("bad_request", "release", `{"key":"k","token":%d}`, held.Token)
	c.want("bad_request", "extend", `{"key":"k","token":"%d"}`, held.Token)
	c.want("unsupported", "extend", `{"key":"k","token":"%d","lease_seconds":9}`, held.Token)
	for path, want := range map[string]int{"/v1/openapi.json": 200, "/readyz": 200, "/v1/acquire": 405, "/keys": 404} {
		if resp, err := c.client.Get(c.url + path); err != nil || resp.Body.Close() != nil || resp.StatusCode != want {
			t.Errorf("GET %s: %v, %v; want %d", path, resp, err, want)
		}
	}
	c.header.Set("Origin", c.url) // a page's own origin, as after DNS rebinding
	c.want("forbidden", "acquire", `{"key":"page"}`)
}

func TestDisconnectLeavesTheQueue(t *testing.T) {
	s, c := start(t, "MAX_WAITERS=1")
	held := c.want("ok", "acquire", `{"key":"k","lease_seconds":250}`)
	_, disconnect := c.queue(`{"key":"k","wait_seconds":600}`)
	awaitWaiters(t, s, "k", 1)
	c.want("busy", "acquire", `{"key":"k","wait_seconds":1}`)
	disconnect()
	awaitWaiters(t, s, "k", 0)
	c.want("ok", "release", `{"key":"k","token":"%d"}`, held.Token)
	c.want("ok", "acquire", `{"key":"k"}`)
}

type brokenWriter struct{ http.ResponseWriter }

func (brokenWriter) FlushError() error { return syscall.EPIPE }

func TestUnwrittenGrantIsReleased(t *testing.T) {
	s, c := start(t)
	locks, err := client.New(client.Config{Addrs: []string{s.Client}})
	if err != nil {
		t.Fatal(err)
	}
	defer locks.Close()
	g := &Gateway{locks: locks}
	if err := g.acquire(brokenWriter{httptest.NewRecorder()}, httptest.NewRequest("POST", "/", nil), &request{keys: []string{"k"}}); err != nil {
		t.Fatal(err)
	}
	c.want("ok", "acquire", `{"key":"k"}`)
}

func TestFullGatewayStillReleases(t *testing.T) {
	s := servertest.Start(t)
	ln, err := net.Listen("tcp", servertest.FreeAddr())
	if err != nil {
		t.Fatal(err)
	}
	dial := func(context.Context) (net.Conn, error) { return net.Dial("tcp", s.Client) }
	g := New(Config{Dial: dial, Connections: 16, Waiters: 100, Logger: slog.New(slog.DiscardHandler)})
	go g.Serve(t.Context(), ln)
	c := newCaller(t, ln.Addr().String())
	held := c.want("ok", "acquire", `{"key":"k","lease_seconds":250}`)
	var waiting []<-chan answer
	for i := range 14 {
		answered, _ := c.queue(`{"key":"k","wait_seconds":600,"shared":true}`)
		waiting = append(waiting, answered)
		awaitWaiters(t, s, "k", i+1)
	}
	c.want("busy", "acquire", `{"key":"k","wait_seconds":1}`)
	oldest := dialWith(t, ln.Addr().String(), halfRequest)
	for range 40 {
		dialWith(t, ln.Addr().String(), halfRequest)
	}
	if got, _ := io.ReadAll(oldest); len(got) > 0 {
		t.Errorf("not evicted, but answered: %s", got)
	}
	newCaller(t, ln.Addr().String()).want("ok", "release", `{"key":"k","token":"%d"}`, held.Token)
	for _, answered := range waiting {
		if a := <-answered; a.Code != "ok" {
			t.Errorf("a waiter got %+v", a)
		}
	}
	if !servertest.Until(func() bool { return g.waiters.Load() == 0 }) {
		t.Errorf("%d requests still count as waiting", g.waiters.Load())
	}
}

func TestRestartAndCrash(t *testing.T) {
	s, c := start(t, "STATE_DIR="+t.TempDir())
	held := c.want("ok", "acquire", `{"key":"k","lease_seconds":250}`)
	answered, _ := c.queue(`{"key":"k","wait_seconds":600}`)
	awaitWaiters(t, s, "k", 1)
	s.Signal(syscall.SIGTERM)
	s.Exits(0)
	if a := <-answered; a.Code != "unavailable" {
		t.Errorf("a waiter got %+v", a)
	}
	s = s.Restart()
	c.want("ok", "extend", `{"key":"k","token":"%d","lease_seconds":200}`, held.Token)
	c.want("ok", "release", `{"key":"k","token":"%d"}`, held.Token)
	c.want("ok", "acquire", `{"key":"k","lease_seconds":250}`)
	s.CrashHost()
	s.Restart()
	c.want("unavailable", "acquire", `{"key":"other"}`)
}

func writeFile(t *testing.T, path, text string) string {
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	return path
}

func (c *caller) useTLS(ca *servertest.CA, own ...tls.Certificate) {
	c.url = strings.Replace(c.url, "http:", "https:", 1)
	c.client.Transport = &http.Transport{TLSClientConfig: &tls.Config{RootCAs: ca.Pool, Certificates: own, ClientSessionCache: tls.NewLRUClientSessionCache(1)}}
}

func TestRotation(t *testing.T) {
	ca, next := servertest.NewCA(t), servertest.NewCA(t)
	cert, secrets := ca.Issue("server"), writeFile(t, filepath.Join(t.TempDir(), "secrets"), "old\nboth\n")
	s, c := start(t, "AUTH_SECRET_FILE="+secrets, "TLS_CERT_FILE="+cert.CertFile, "TLS_KEY_FILE="+cert.KeyFile, "TLS_CLIENT_CA_FILE="+ca.File)
	try := func(codes map[string]string) {
		for header, code := range codes {
			c.header.Set("Authorization", header)
			c.want(code, "acquire", `{"key":"k","shared":true}`)
		}
	}
	c.useTLS(ca)
	try(map[string]string{"Bearer old": "broken"})
	c.useTLS(ca, ca.Issue("app").Certificate)
	try(map[string]string{"Bearer old": "ok", "bearer both": "ok", "Bearer new": "unauthorized", "Bearer ": "unauthorized", "": "unauthorized"})

	writeFile(t, secrets, "both\nnew\n")
	os.Rename(next.File, ca.File)
	s.Signal(syscall.SIGHUP)
	s.Logs(0, "certificates reloaded")
	try(map[string]string{"Bearer old": "unauthorized", "Bearer both": "ok", "Bearer new": "ok"})
	c.client.CloseIdleConnections()
	try(map[string]string{"Bearer new": "broken"})
	c.useTLS(ca, next.Issue("app").Certificate)
	try(map[string]string{"Bearer new": "ok"})
}

func TestExposedAddressNeedsSecretAndTLS(t *testing.T) {
	cert := servertest.NewCA(t).Issue("server")
	encrypted := " --tls-cert-file=" + cert.CertFile + " --tls-key-file=" + cert.KeyFile
	for flags, code := range map[string]int{"": 2, "--auth-secret=s": 2, encrypted: 2, "--auth-secret=s" + encrypted: 0, "--allow-insecure": 0} {
		out := servertest.Run(t, code, strings.Fields("serve --check --http-addr=0.0.0.0:0 "+flags)...)
		if code != 0 && !strings.Contains(out, "HTTP_ADDR") {
			t.Errorf("with the flags %q, the error is %q, want it to name HTTP_ADDR", flags, out)
		}
	}
}

// A heap that cannot get below GOMEMLIMIT is collected without a break.
func TestBallastFitsASmallMemoryLimit(t *testing.T) {
	s, c := start(t, "GOMEMLIMIT=16MiB")
	c.want("ok", "acquire", `{"key": "a"}`)
	m, err := s.ReadMetrics()
	if heap := m["go_memstats_heap_inuse_bytes"]; err != nil || heap == 0 || heap >= 16<<20 {
		t.Errorf("%.0f bytes of heap: %v", heap, err)
	}
}

func TestARequestLeavesASpareProcessor(t *testing.T) {
	t.Setenv("GOMAXPROCS", "")
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(8))
	processors := procs.New(1, 0)
	defer processors.Close()
	New(Config{Processors: processors, Connections: MinConnections}).handle(httptest.NewRecorder(), httptest.NewRequest("GET", "/v1/openapi.json", nil))
	servertest.Until(func() bool { return runtime.GOMAXPROCS(0) < 8 })
	if n := runtime.GOMAXPROCS(0); n != 2 {
		t.Errorf("%d processors, want the loop's and a spare one", n)
	}
}
