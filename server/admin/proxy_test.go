package admin

import (
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"ticketing.example/internal/test/manual"
	"ticketing.example/internal/test/servertest"
)

// startBehindLogin serves a node with the key "job" behind the manual's nginx, which adds token. It returns the
// dashboard's URL. The login is ops:sesame.
func startBehindLogin(t *testing.T, token string) string {
	s := newServer(t, soundSource("job"))
	s.hasSecret, s.token, s.readToken = true, []byte("admin"), []byte("read")
	node, _ := listen(t, s)
	logins := filepath.Join(t.TempDir(), "htpasswd")
	if err := os.WriteFile(logins, []byte("ops:{PLAIN}sesame\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	location := manual.Blocks(t, "operating/monitor.md", "The dashboard behind a proxy", "nginx")[0]
	location = strings.NewReplacer("http://127.0.0.1:5280", node, "/etc/nginx/htpasswd", logins, "READ_TOKEN", token).Replace(location)
	front := servertest.FreeAddr()
	nginx, err := servertest.LaunchAt(front, servertest.Nginx(t, fmt.Sprintf("server { listen %s; %s }", front, location)))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(nginx.Kill)
	return "http://" + front + "/locks/"
}

func TestDashboardBehindALogin(t *testing.T) {
	const free, otherSite = `{"key": "job", "token": "7001"}`, "https://other.example"
	reads, changes := startBehindLogin(t, "read"), startBehindLogin(t, "admin")
	for _, c := range []struct {
		name, method, url, password, origin, contentType string
		status                                           int
		text                                             string
	}{
		{"the page", "GET", reads, "sesame", "", "", 200, "<title>"},
		{"its status", "GET", reads + "status", "sesame", "", "", 200, `"ready"`},
		{"its keys", "GET", reads + "keys", "sesame", "", "", 200, `"job"`},
		{"a wrong login", "GET", reads + "keys", "guess", "", "", 401, "nginx"},
		{"a change with the read token", "POST", reads + "keys/free", "sesame", "", "application/json", 403, "allows no change"},
		{"a form of another site", "POST", changes + "keys/free", "sesame", otherSite, "text/plain", 415, needsJSON},
		{"a preflight of another site", "OPTIONS", changes + "keys/free", "sesame", otherSite, "", 405, ""},
		{"the dashboard's change", "POST", changes + "keys/free", "sesame", strings.TrimSuffix(changes, "/locks/"), "application/json", 200, ""},
		{"a script", "POST", changes + "keys/free", "sesame", "", "application/x-www-form-urlencoded", 200, ""},
	} {
		r, err := http.NewRequestWithContext(t.Context(), c.method, c.url, strings.NewReader(free))
		if err != nil {
			t.Fatal(err)
		}
		r.Close = true
		r.SetBasicAuth("ops", c.password)
		r.Header.Set("Origin", c.origin) // nginx passes on an empty header, which counts as none
		r.Header.Set("Content-Type", c.contentType)
		response, err := http.DefaultClient.Do(r)
		if err != nil {
			t.Fatal(err)
		}
		body, err := io.ReadAll(response.Body)
		response.Body.Close()
		if err != nil || response.StatusCode != c.status || !strings.Contains(string(body), c.text) {
			t.Errorf("%s: got %d, %.200s (error: %v); want %d with %q", c.name, response.StatusCode, body, err, c.status, c.text)
		}
	}
}
