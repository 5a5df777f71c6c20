package node

import (
	"strings"
	"syscall"
	"testing"
)

// An admin endpoint that other machines reach is said aloud, and one that they
// do not reach is not.
func TestOpenAdminIsSaidAloud(t *testing.T) {
	t.Parallel()
	const warning = "level=WARN msg=\"the admin endpoint is readable without authentication"
	s := start(t, command(t, nil, "--admin-addr=0.0.0.0:0"))
	s.Logs(0, warning)
	quiet := start(t, command(t, nil))
	quiet.Signal(syscall.SIGTERM)
	quiet.Exits(0)
	if text := quiet.Log.String(); strings.Contains(text, warning) {
		t.Errorf("a warning on loopback: %s", text)
	}
}

// Nothing that the admin endpoint serves tells the secret, from whichever
// setting that is: people who read metrics need not be allowed to lock.
func TestAdminTellsNoSecret(t *testing.T) {
	t.Parallel()
	const secret = "correct-horse-battery-staple"
	path := t.TempDir() + "/secrets"
	writeFile(t, path, secret+"\n")
	for _, s := range []*server{
		start(t, command(t, nil, "--auth-secret="+secret)),
		start(t, command(t, []string{"AUTH_SECRET=" + secret})),
		start(t, command(t, []string{"AUTH_SECRET_FILE=" + path})),
	} {
		if !s.dial().authenticate(secret) {
			t.Fatal("the secret is not accepted")
		}
		for _, page := range []string{
			"/", "/metrics", "/status", "/debug/pprof/", "/debug/pprof/cmdline", "/debug/pprof/goroutine?debug=2",
			"/debug/pprof/heap?debug=1",
		} {
			code, body := s.Get(page)
			if code != 200 || strings.Contains(body, secret) {
				t.Errorf("%s: %d, tells the secret: %v", page, code, strings.Contains(body, secret))
			}
		}
	}
}
