package node

import (
	"net/http"
	"strings"
	"syscall"
	"testing"

	"ticketing.example/internal/test/servertest"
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

// The users of ACCESS_FILE protect the admin port as AUTH_SECRET does.
func TestAccessFileProtectsTheAdminPort(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	writeFile(t, dir+"/billing", "correct-horse\n")
	writeFile(t, dir+"/users.toml", `users.billing = {secret_file = "billing", prefixes = ["billing/"]}`)
	s := start(t, command(t, []string{"ACCESS_FILE=" + dir + "/users.toml"}))
	request, err := http.NewRequest(http.MethodGet, "http://"+s.Admin+"/keys", nil)
	if err != nil {
		t.Fatal(err)
	}
	request.Header.Set("X-Forwarded-For", "192.0.2.7")
	response, err := http.DefaultClient.Do(request)
	if err != nil {
		t.Fatal(err)
	}
	response.Body.Close()
	if response.StatusCode != http.StatusUnauthorized {
		t.Errorf("another host's read has the status %d, want 401", response.StatusCode)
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

// A user whose secret is the admin token can free every key.
func TestAdminTokenOfAUserIsReported(t *testing.T) {
	t.Parallel()
	const token, warning = "correct-horse", `level=WARN msg="the admin token is also a secret in ACCESS_FILE`
	dir := t.TempDir()
	writeFile(t, dir+"/token", token+"\n")
	writeFile(t, dir+"/access.toml", `users.billing = {secret_file = "billing", prefixes = ["billing/"]}`)
	environ := []string{"ACCESS_FILE=" + dir + "/access.toml", "ADMIN_TOKEN_FILE=" + dir + "/token"}
	expect := func(when, log string, want int) {
		t.Helper()
		if strings.Count(log, warning) != want || strings.Count(log, "user=billing") != want || strings.Contains(log, token) {
			t.Errorf("%s: want %d warnings that name the user, and no secret:\n%s", when, want, log)
		}
	}
	for _, c := range []struct {
		atStart, atReload string
		checked, served   int
	}{
		{"other\n" + token + "\n", "other\n", 1, 1},
		{token + "s\n", "other\n" + token + "\n", 0, 1},
	} {
		writeFile(t, dir+"/billing", c.atStart)
		_, log := servertest.StartJob(t, command(t, environ, "--check")).Exits(0)
		expect("--check", log, c.checked)

		s := start(t, command(t, environ))
		writeFile(t, dir+"/billing", c.atReload)
		s.Signal(syscall.SIGHUP)
		s.Logs(0, "reload: ACCESS_FILE reloaded")
		expect("start and reload", s.Log.String(), c.served)
	}
}
