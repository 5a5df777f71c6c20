package admin

import (
	"net"
	"net/http/httptest"
	"net/netip"
	"os"
	"strings"
	"testing"
)

func TestASecretProtectsReadsFromOtherHosts(t *testing.T) {
	const here, there = "127.0.0.1:5000", "192.0.2.7:5000"
	for _, c := range []struct {
		path, from, header, token string // token is that of the server
		status                    int
		advice                    string
	}{
		{"/keys", here, "", "admin", 200, ""},
		{"/keys", "[::1]:5000", "", "", 200, ""},
		{"/keys", there, "", "admin", 401, "from other machines need the admin token or the read token: pass a readable --admin-token-file"},
		{"/status", there, "", "", 401, "or the read token: pass"},
		{"/debug/pprof/heap", there, "", "admin", 401, ""},
		{"/keys", here, "X-Forwarded-For: 192.0.2.7", "admin", 401, "through a proxy"},
		{"/keys", here, "X-Real-IP: 192.0.2.7", "admin", 401, "through a proxy"},
		{"/keys", there, "Authorization: Bearer admin", "admin", 200, ""},
		{"/keys", there, "Authorization: Bearer read", "", 200, ""},
		{"/keys", there, "Authorization: Bearer guess", "admin", 401, "the bearer token is wrong"},
		{"/keys", there, "Authorization: Bearer ", "", 401, ""},
		{"/metrics", there, "", "admin", 200, ""},
		{"/healthz", there, "", "admin", 200, ""},
		{"/readyz", there, "", "admin", 200, ""},
		{"/", there, "", "admin", 200, ""},
	} {
		s := newServer(t, newFake())
		s.hasSecret, s.token, s.readToken = true, []byte(c.token), []byte("read")
		r, w := httptest.NewRequest("GET", c.path, nil), httptest.NewRecorder()
		r.RemoteAddr, r.Host = c.from, "127.0.0.1"
		if name, value, ok := strings.Cut(c.header, ": "); ok {
			r.Header.Set(name, value)
		}
		s.Handler().ServeHTTP(w, r)
		if w.Code != c.status || !strings.Contains(w.Body.String(), c.advice) {
			t.Errorf("%+v: got %d, %.200s", c, w.Code, w.Body)
		}
	}
}

// The page has fields for the token, so it leaves out the advice for commands.
func TestRefusalsSayWhatToDoInABrowser(t *testing.T) {
	s := newServer(t, soundSource("job"))
	s.hasSecret = true
	const throughProxy = `window.fetch = (url, options) => realFetch(url, { ...options, headers: { ...options.headers, "X-Forwarded-For": "192.0.2.7" } });`
	const signIn = throughProxy + `await shown("#login:not([hidden])");
	  const refusal = () => document.body.innerText.match(/this node has a secret.*/i);
	  await until(refusal);
	  note(refusal());`
	wantReading(t, s, "", signIn, "(?i).* through a proxy need the admin token, and the node has none: set ADMIN_TOKEN_FILE there.*")

	s.token = []byte("sesame")
	wantReading(t, s, "", signIn, "(?i).* through a proxy need the admin token")
	wantReading(t, s, "/#job", `(await shown("#one-free:not([hidden])")).click();`+throughProxy+`
	  byId("ask-yes").click();
	  await loaded("ask-error");
	  note(seen("ask-error"), byId("ask-token-label").hidden);`,
		`.* through a proxy need the admin token \| false`)
}

func TestARefusalNamesOnlyUsersThatGetIn(t *testing.T) {
	for serverUser, want := range map[int]string{1000: "root or the server's own user", overflowUser: "root"} {
		if got := operatorsOf(serverUser); got != want {
			t.Errorf("a server of user %d asks for %q, want %q", serverUser, got, want)
		}
	}
}

// The kernel lists a closed socket as root's, so a caller could send a change and hang up.
func TestOnlyAnOpenSocketHasAnOwner(t *testing.T) {
	for _, addr := range []string{"127.0.0.1:0", "[::1]:0"} {
		ln, err := net.Listen("tcp", addr)
		if err != nil {
			t.Fatal(err)
		}
		defer ln.Close()
		conn, err := net.Dial("tcp", ln.Addr().String())
		if err != nil {
			t.Fatal(err)
		}
		from, to := netip.MustParseAddrPort(conn.LocalAddr().String()), netip.MustParseAddrPort(ln.Addr().String())
		if user, err := ownerOfSocket(from, to); err != nil || user != uint64(os.Geteuid()) {
			t.Errorf("the open socket at %v belongs to %d, %v; want %d", from, user, err, os.Geteuid())
		}
		conn.Close()
		if user, err := ownerOfSocket(from, to); err == nil {
			t.Errorf("the closed socket at %v belongs to %d, want an error", from, user)
		}
	}
}

func TestASecretHidesKeyNamesFromOtherHostsScrapes(t *testing.T) {
	const here, there, key = "127.0.0.1:5000", "192.0.2.7:5000", "import/jane@example.com"
	for _, c := range []struct {
		from, token      string
		hasSecret, shown bool
	}{
		{there, "", true, false},
		{there, "guess", true, false},
		{there, "read", true, true},
		{there, "admin", true, true},
		{here, "", true, true},
		{there, "", false, true},
	} {
		s := newServer(t, newFake())
		s.hasSecret, s.token, s.readToken = c.hasSecret, []byte("admin"), []byte("read")
		s.blocked.Store(&[]blockedKey{{key: key}})
		r, w := httptest.NewRequest("GET", "http://10.0.0.1/metrics", nil), httptest.NewRecorder()
		r.RemoteAddr = c.from
		if c.token != "" {
			r.Header.Set("Authorization", "Bearer "+c.token)
		}
		s.Handler().ServeHTTP(w, r)
		for text, want := range map[string]bool{"\nticketing_keys 7\n": true, key: c.shown, "\nticketing_metrics_hidden 1\n": !c.shown} {
			if got := strings.Contains(w.Body.String(), text); got != want {
				t.Errorf("%+v: the scrape has %q: %t, want %t", c, text, got, want)
			}
		}
	}
}

func TestWhoseRootIsAnOrdinaryUser(t *testing.T) {
	for name, c := range map[string]struct {
		userMap string
		want    bool
	}{
		"no namespace":           {"         0          0 4294967295\n", false},
		"the systemd unit":       {"0 0 1\n998 998 1\n", false},
		"a unit of a user":       {"1000 1000 1\n", false},
		"rootless Podman":        {"0 1000 1\n1 100000 65536\n", true},
		"root in the later line": {"1 100000 65536\n0 1000 1\n", true},
	} {
		if got := isRootAnotherOrdinaryUser(c.userMap, 998); got != c.want {
			t.Errorf("%s: root is an ordinary user outside: %t, want %t", name, got, c.want)
		}
		if isRootAnotherOrdinaryUser(c.userMap, 0) {
			t.Errorf("%s: root counts as another user than a server that runs as root, want the same", name)
		}
	}
}

func TestASocketWithoutAnOwnerMayBeAForwarders(t *testing.T) {
	r := httptest.NewRequest("GET", "/keys", nil)
	r.RemoteAddr = "127.0.0.1:1"
	for _, rootForwards := range []bool{false, true} {
		s := &Server{rootForwards: rootForwards}
		if origin := s.remoteOrigin(r); (origin != "") != rootForwards {
			t.Errorf("the origin is %q, want one that is remote: %t", origin, rootForwards)
		}
	}
}
