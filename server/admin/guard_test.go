package admin

import (
	"context"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"
	"time"
)

// A page whose own name leads to this endpoint (DNS rebinding) reads nothing.
func TestForeignHosts(t *testing.T) {
	s := newServer(t, newFake())
	s.hosts = allowedHosts([]string{"Locks.Example.com"})
	for host, code := range map[string]int{
		"127.0.0.1:5280": 200, "[::1]:5280": 200, "[::1]": 200, "10.1.2.3": 200, "localhost:5280": 200, "LOCALHOST": 200, "": 200,
		"ticketing-0:5280": 200, "ticketing-0.ticketing.prod.svc.cluster.local:5280": 200, "node.internal": 200,
		"locks.example.com:5280": 200, "locks.example.com.": 200,
		"evil.example": 421, "evil.example:5280": 421, "locks.example.com.evil.example": 421, "127.0.0.1.evil.example": 421, "evillocal.com": 421,
		"node.internal.evil.example": 421,
	} {
		for _, path := range []string{"/status", "/keys", "/debug/pprof/cmdline", "/"} {
			r := httptest.NewRequest("GET", path, nil)
			r.Host = host
			w := httptest.NewRecorder()
			s.Handler().ServeHTTP(w, r)
			if w.Code != code || code == 421 && !strings.Contains(w.Body.String(), "ADMIN_HOSTS") {
				t.Errorf("%s at %q: %d %.100s, want %d", path, host, w.Code, w.Body, code)
			}
		}
	}
}

func TestProbesUnderAnyHost(t *testing.T) {
	s := newServer(t, newFake())
	s.blocked.Store(&[]blockedKey{{key: "payroll"}})
	for path, want := range map[string]string{"/healthz": "alive", "/readyz": "ready", "/metrics": "ticketing_keys 7"} {
		code, body, _ := request(t, s, "GET", "http://node1.example.com"+path)
		if code != 200 {
			t.Errorf("%s under an unknown Host: status is %d, want 200", path, code)
		}
		if !strings.Contains(body, want) {
			t.Errorf("%s under an unknown Host: body lacks %q; it begins %.200q", path, want, body)
		}
		if strings.Contains(body, "payroll") {
			t.Errorf(`%s under an unknown Host: body reveals the key "payroll", want no key names`, path)
		}
	}
	if _, body, _ := request(t, s, "GET", "/metrics"); !strings.Contains(body, "payroll") {
		t.Error("a known Host gets no series that name keys")
	}
}

func TestCrossSiteRequests(t *testing.T) {
	s := newServer(t, newFake())
	const profile = "/debug/pprof/cmdline"
	for _, c := range []struct {
		path, headers string
		code          int
	}{
		{profile, "Sec-Fetch-Site=cross-site Sec-Fetch-Dest=image", 403},
		{profile, "Sec-Fetch-Site=cross-site Sec-Fetch-Dest=document", 403},
		{profile, "User-Agent=Mozilla/5.0", 403},
		{profile, "User-Agent=Mozilla/5.0 Sec-Fetch-Site=none", 200},
		{profile, "User-Agent=curl/8", 200},
		{"/keys", "Sec-Fetch-Site=same-site Sec-Fetch-Dest=script", 403},
		{"/keys", "Sec-Fetch-Site=same-origin Sec-Fetch-Dest=empty", 200},
		{"/keys", "Accept=image/avif,*/*", 403},
		{"/keys", "Referer=http://other.example/", 403},
		{"/keys", "Origin=null", 403},
		{"/keys", "Referer=http://example.com/ User-Agent=Mozilla/5.0", 200},
		{"/", "Sec-Fetch-Site=cross-site Sec-Fetch-Dest=iframe", 403},
		{"/", "Sec-Fetch-Site=cross-site Sec-Fetch-Dest=document", 200},
		{"/", "Referer=http://wiki.example/ Accept=text/html", 200},
	} {
		r, w := httptest.NewRequest("GET", c.path, nil), httptest.NewRecorder()
		for header := range strings.FieldsSeq(c.headers) {
			name, value, _ := strings.Cut(header, "=")
			r.Header.Set(name, value)
		}
		if s.Handler().ServeHTTP(w, r); w.Code != c.code {
			t.Errorf("%+v: got %d", c, w.Code)
		}
	}
}

// The dashboard changes something at a local address without the token, and no other page
// does.
func TestChangesFromBrowsers(t *testing.T) {
	s := newServer(t, newFake())
	s.token = []byte("s3cret")
	for name, c := range map[string]struct {
		host, origin, site, token string
		may                       bool
	}{
		"the dashboard":                    {"127.0.0.1:5280", "http://127.0.0.1:5280", "same-origin", "", true},
		"the dashboard in an old browser":  {"localhost:5280", "http://localhost:5280", "", "", true},
		"another port":                     {"127.0.0.1:5280", "http://127.0.0.1:8080", "same-site", "", false},
		"another page":                     {"127.0.0.1:5280", "http://evil.example", "cross-site", "", false},
		"a file":                           {"127.0.0.1:5280", "null", "cross-site", "", false},
		"a name that leads here":           {"ticketing-0:5280", "http://ticketing-0:5280", "same-origin", "", false},
		"a name that leads here, by token": {"ticketing-0:5280", "http://ticketing-0:5280", "same-origin", "s3cret", true},
		"an address that leads here":       {"10.0.0.1:5280", "http://10.0.0.1:5280", "same-origin", "", false},
		"our origin, but another site":     {"127.0.0.1:5280", "http://127.0.0.1:5280", "cross-site", "", false},
		"no origin":                        {"127.0.0.1:5280", "", "same-origin", "", false},
	} {
		r := httptest.NewRequest("POST", "/resume", strings.NewReader("{}"))
		r.RemoteAddr, r.Host = "127.0.0.1:5000", c.host
		r.Header.Set("Content-Type", "application/json")
		for header, value := range map[string]string{"Origin": c.origin, "Sec-Fetch-Site": c.site} {
			if value != "" {
				r.Header.Set(header, value)
			}
		}
		if c.token != "" {
			r.Header.Set("Authorization", "Bearer "+c.token)
		}
		code, why := s.refuseChange(r)
		if allowed := code == 0; allowed != c.may {
			t.Errorf("%s: the change is allowed: %t, want %t (refusal: %d %q)", name, allowed, c.may, code, why)
		}
	}
}

func TestReadsThatNeedTheToken(t *testing.T) {
	s := newServer(t, newFake())
	s.token, s.tokenForReads = []byte("s3cret"), true
	for header, want := range map[string]int{"": 401, "Bearer ": 401, "Bearer wrong": 401, "s3cret": 401, "Bearer s3cret": 200} {
		r, w := httptest.NewRequest("GET", "/keys", nil), httptest.NewRecorder()
		r.RemoteAddr = "127.0.0.1:5000"
		r.Header.Set("Authorization", header)
		s.Handler().ServeHTTP(w, r)
		if w.Code != want {
			t.Errorf("/keys with Authorization %q: status is %d, want %d; body: %s", header, w.Code, want, w.Body)
		}
	}
}

// By default, nginx sends requests over HTTP/1.0 and adds no header that shows a proxy.
func TestChangeByHTTP10(t *testing.T) {
	s := newServer(t, newFake())
	r := httptest.NewRequest("POST", "/resume", strings.NewReader("{}"))
	r.RemoteAddr, r.Proto, r.ProtoMinor = "127.0.0.1:5000", "HTTP/1.0", 0
	r.Header.Set("Content-Type", "application/json")
	if code, why := s.refuseChange(r); code != 403 {
		t.Errorf("a change over HTTP/1.0: the refusal's status is %d (%q), want 403", code, why)
	}
}

// The history goes back an hour and no further.
func TestHistory(t *testing.T) {
	var h sampler
	snap := busySnapshot(0)
	for i := range maxSamples + 5 {
		h.add(&snap, started.Add(sampleInterval*time.Duration(i)))
	}
	if len(h.samples) != maxSamples || h.samples[0].At != started.Add(5*sampleInterval).UnixMilli() {
		t.Fatalf("%d samples from %d on", len(h.samples), h.samples[0].At)
	}
	one := h.samples[0]
	for name, c := range map[string]struct{ got, want int }{
		"grants":       {int(one.Granted), 2000},
		"expiries":     {int(one.Expiries), 120},
		"busy replies": {int(one.Busy), 182},
		"keys":         {one.Keys, 7},
		"waiters":      {one.Waiters, 14800},
		"connections":  {one.Connections, 41},
	} {
		if c.got != c.want {
			t.Errorf("the oldest sample counts %d %s, want %d", c.got, name, c.want)
		}
	}
}

// The handlers are replaced, so that guard alone decides, also on a route that is added later.
func TestGuardChecksTheCallerOfEveryRoute(t *testing.T) {
	const here, there = "127.0.0.1:5000", "192.0.2.7:5000"
	s := newClusterServer(t, &fakeCluster{status: busyCluster()})
	s.hasSecret, s.token, s.readToken = true, []byte("admin"), []byte("read")
	s.reload = func(context.Context) error { return nil }
	routes := s.routes()
	routes["POST /new"], routes["DELETE /new"] = nil, nil
	for pattern := range routes {
		routes[pattern] = func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(http.StatusTeapot) }
	}
	handler := s.guard(routes)
	for name, c := range map[string]struct {
		from         string
		header       http.Header
		read, change int // StatusTeapot: the request reaches its handler
	}{
		"an unknown local user": {here, http.Header{"Content-Type": {"application/json"}}, http.StatusTeapot, 403},
		"another host":          {there, http.Header{"Content-Type": {"application/json"}}, 401, 401},
		"a wrong token":         {there, http.Header{"Authorization": {"Bearer guess"}}, 401, 401},
		"the read token":        {there, http.Header{"Authorization": {"Bearer read"}}, http.StatusTeapot, 403},
		"a script":              {there, http.Header{"Authorization": {"Bearer admin"}}, http.StatusTeapot, http.StatusTeapot},
		"a form, through a proxy that adds the admin token": {
			there, http.Header{
				"Authorization": {"Bearer admin"}, "Origin": {"http://other.example"}, "User-Agent": {"Mozilla/5.0"}, "Content-Type": {"text/plain"},
			}, 403, 415,
		},
		"the dashboard, through such a proxy": {
			there, http.Header{
				"Authorization": {"Bearer admin"}, "Origin": {"https://ops.example"}, "Sec-Fetch-Site": {"same-origin"}, "Content-Type": {"application/json"},
			}, http.StatusTeapot, http.StatusTeapot,
		},
	} {
		for pattern := range routes {
			method, path, _ := strings.Cut(strings.TrimSuffix(pattern, "{$}"), " ")
			want := c.change
			if method == http.MethodGet {
				want = c.read
			}
			isOpen := path == "/metrics" || slices.Contains(publicPaths, path)
			if isOpen && want == 401 {
				want = http.StatusTeapot
			}
			r, w := httptest.NewRequest(method, "http://127.0.0.1"+path, strings.NewReader("{}")), httptest.NewRecorder()
			r.RemoteAddr, r.Header = c.from, c.header
			handler.ServeHTTP(w, r)
			if w.Code != want {
				t.Errorf("%s, from %s: status is %d, want %d; body: %s", pattern, name, w.Code, want, w.Body)
			}
		}
	}
}
