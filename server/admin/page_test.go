package admin

import (
	"context"
	"flag"
	"net/http"
	"net/http/httptest"
	neturl "net/url"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"ticketing.example/internal/replica"
	"ticketing.example/internal/test/browser"
	"ticketing.example/loop"
	"ticketing.example/server/history"
	"ticketing.example/shard"
)

func TestPageLoadsNothingFromElsewhere(t *testing.T) {
	_, body, header := request(t, newServer(t, newFake()), "GET", "/")
	if m := regexp.MustCompile(`(?i)(https?:)?//[a-z0-9.-]+\.[a-z]{2,}`).FindAllString(body, -1); len(m) > 0 {
		for _, address := range m {
			if address != "http://www.w3.org" { // the name of a namespace
				t.Errorf("the page names %s", address)
			}
		}
	}
	if strings.Contains(body, "/*css*/") || strings.Contains(body, "/*js*/") {
		t.Error("a part of the page is missing")
	}
	policy := header.Get("Content-Security-Policy")
	for _, part := range []string{"default-src 'none'", sourceHash(pageJS()), sourceHash(pageCSS), "frame-ancestors 'none'"} {
		if !strings.Contains(policy, part) {
			t.Errorf("policy %q lacks %q", policy, part)
		}
	}
}

// browse opens url in a browser for some seconds of the page's own time.
func browse(t *testing.T, url string, more ...string) string {
	t.Helper()
	cmd := browser.Command(t, slices.Concat([]string{"--virtual-time-budget=9000"}, more, []string{url})...)
	var errs strings.Builder
	cmd.Stderr = &errs
	out, err := cmd.Output()
	if err != nil {
		t.Fatalf("%v: %v\n%s", cmd.Args, err, errs.String())
	}
	return string(out)
}

// serveWithScript serves the dashboard with a script that acts as its reader, and returns the URL. In the script,
// shown(selector) waits for an element.
func serveWithScript(t *testing.T, s *Server, script string) string {
	script = `<script>(async () => {
	  async function shown(selector) {
	    while (!document.querySelector(selector)) await new Promise((r) => setTimeout(r, 50));
	    return document.querySelector(selector);
	  }
	` + script + `})()</script>`
	front := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path != "/" {
			s.Handler().ServeHTTP(w, r)
			return
		}
		page := httptest.NewRecorder() // without its headers, which forbid further scripts
		s.Handler().ServeHTTP(page, r)
		w.Write([]byte(strings.Replace(page.Body.String(), "</body>", script+"</body>", 1)))
	}))
	t.Cleanup(front.Close)
	return front.URL
}

// movingSource is a busy server that grants 100 more keys with every snapshot.
func movingSource() *fakeSource {
	source := newFake()
	for i, key := range nastyKeys {
		source.locks = append(source.locks, loop.Lock{Key: []byte(key), Token: uint64(i + 1), Connection: 1, Granted: time.Now(), Ends: time.Now().Add(4 * time.Minute)})
	}
	source.locks[0].Waiters, source.locks[0].WaitingSince = 2000, time.Now()
	var looks atomic.Uint64
	source.snap = func(queues int) loop.Snapshot {
		snap := busySnapshot(queues)
		snap.Loops[0].Shard.Granted += 100 * looks.Add(1)
		return snap
	}
	return source
}

// After Esc, the key's row has the focus, which each poll must leave there without scrolling.
func TestPollsDoNotScrollThePage(t *testing.T) {
	url := serveWithScript(t, newServer(t, movingSource()), `
	  const row = await shown("#keys button");
	  row.click();
	  document.dispatchEvent(new KeyboardEvent("keydown", {key: "Escape"}));
	  scrollTo(0, 0);
	  await new Promise((r) => setTimeout(r, 6000));
	  document.body.dataset.result = [row.isConnected, document.activeElement.matches("#keys button"), scrollY];`)
	got := regexp.MustCompile(`data-result="[^"]*"`).FindString(browse(t, url, "--dump-dom", "--window-size=500,300"))
	if want := `data-result="true,true,0"`; got != want {
		t.Errorf("the old row is shown, a row has the focus, scroll position: %s, want %s", got, want)
	}
}

func TestPageInABrowser(t *testing.T) {
	source := movingSource()
	url, _ := listen(t, newServer(t, source))

	dom := browse(t, url+"/#"+neturl.PathEscape(nastyKeys[0]), "--dump-dom")
	for what, pattern := range map[string]string{
		"the linked key":    `<p id="one-holder">Held by reports at 10\.0\.0\.7:1 for `,
		"state":             `<p id="state" class="state refusing" role="status">limit reached</p>`,
		"the banner":        `level-warning">this node refuses acquires at MAX_TOTAL_WAITERS`,
		"uptime":            `v1\.2\.3 · up 1 h 3[0-9] min`,
		"a rate":            `data-rate="granted">.*?<div class="value">[0-9.,]+</div><div class="total">[2-9],[0-9]+ total`,
		"a resting rate":    `data-rate="expiries">.*?<div class="value">0</div><div class="total">120 total`,
		"a bar":             `data-gauge="acquires_in_flight">.*?aria-valuemax="4096" aria-valuenow="1024" .*?style="width: 25%;"`,
		"a closed limit":    `data-gauge="waiters" class="closed">.*?aria-valuetext="14,800 of 16,384 \(90\.3 %\), refusing"`,
		"the longest queue": `data-gauge="waiters_per_key">.*?2,000 of 2,048`,
		"markup in a key":   `>&lt;script&gt;document\.title='owned'&lt;/script&gt;</button></td><td class="number" data-label="waiters">2,000</td>`,
		"controls in a key": `>orders/\\x00\\x1b\[31m\\r\\t\\u202egnp\.exe</button>`,
		"a holder":          `data-label="by">reports at 10\.0\.0\.7:1</td>`,
		"a loop":            `<tr><td>1</td><td class="number">21</td><td class="number">4</td><td class="number">7,400</td></tr>`,
		"refusals":          `<td>queue full</td><td class="number">22</td>`,
		"the title":         `<title>refusing – Ticketing</title>`,
	} {
		if !regexp.MustCompile(`(?s)` + pattern).MatchString(dom) {
			t.Errorf("the page does not show %s: no %s", what, pattern)
		}
	}
	if source.asked.Load() < 2 {
		t.Errorf("the page asked %d times", source.asked.Load())
	}
	if t.Failed() {
		t.Log(dom)
	}
}

func TestSharesAndHistoryInABrowser(t *testing.T) {
	source, now := newFake(), time.Now()
	const name, shown = "<b>\u202e", `&lt;b&gt;\\u202e`
	for token := range uint64(2) {
		source.locks = append(source.locks, loop.Lock{Key: []byte("pool"), Token: token + 1, Name: name, Limit: 3, Holders: 2, Granted: now})
	}
	s := newServer(t, source)
	s.history = history.New(history.Config{Loops: 1, Groups: s.groups}, now)
	s.history.Observe(0, now, shard.Note{Keys: []byte("pool"), Name: name, Waited: 3 * time.Second, Held: 7 * time.Second, Ending: shard.ByExpiry})
	url, _ := listen(t, s)
	dom := browse(t, url+"/#pool", "--dump-dom")
	for _, pattern := range []string{
		`data-label="by">` + shown + ` and 1 more \[limit 3\]<`,
		`<tbody id="shares">.*value="1">Free….*value="2">Free…`,
		`<tbody id="timeline">.*still held.*<td>` + shown + `</td>.*>3 s<.*>7 s<.*>expired `,
		`<tbody id="top">.*>pool<.*>3 s<`,
	} {
		if !regexp.MustCompile(pattern).MatchString(dom) {
			t.Errorf("the page lacks %s", pattern)
		}
	}
}

func TestKeptKeyInABrowser(t *testing.T) {
	source := newFake()
	source.locks = []loop.Lock{{Key: []byte("job"), Token: 1, Name: "host-1", Granted: time.Now(), Kept: true}}
	s := newServer(t, source)
	s.history = history.New(history.Config{Loops: 1, Groups: s.groups}, time.Now())
	url, _ := listen(t, s)
	timeline := regexp.MustCompile(`<tbody id="timeline">.*?</tbody>`).FindString(browse(t, url+"/#job", "--dump-dom"))
	if !strings.Contains(timeline, ">kept</td>") {
		t.Errorf("timeline: %s", timeline)
	}
}

func TestClusterNameInABrowser(t *testing.T) {
	f := &fakeCluster{status: busyCluster()}
	f.status.Cluster = "staging"
	url, _ := listen(t, newClusterServer(t, f))
	dom := browse(t, url, "--dump-dom")
	for _, want := range []string{`<h1>Ticketing <span id="cluster-name">staging</span></h1>`, `<title>staging – `} {
		if !strings.Contains(dom, want) {
			t.Errorf("the page lacks %s", want)
		}
	}
}

// forwardingCluster is the cluster of a follower, which forwards requests to the leader's handler.
type forwardingCluster struct {
	*fakeCluster
	leader     http.Handler
	leaderLost bool // the leader is lost in each poll, right after it has sent its status
}

func (c forwardingCluster) AskLeader(_ context.Context, method, uri string, _ []byte) (int, []byte, error) {
	if c.leaderLost && uri != "/status?of=leader" {
		return 0, nil, replica.ErrNotLeader
	}
	w := httptest.NewRecorder()
	c.leader.ServeHTTP(w, httptest.NewRequest(method, uri, nil))
	return w.Code, w.Body.Bytes(), nil
}

func TestConnectionsOfAFollowerInABrowser(t *testing.T) {
	leader := &fakeCluster{status: busyCluster()}
	leader.status.Node, leader.status.Leader = "n2", "n2"
	leaderHandler := newClusterServer(t, leader).Handler()
	const ownOnly = "on this member only, which knows no leader"
	for name, c := range map[string]struct {
		knownLeader string
		leaderLost  bool
		source      string
	}{
		"leader":                      {"n2", false, "on the leader n2"},
		"no leader":                   {"", true, ownOnly},
		"leader lost during the poll": {"n2", true, ownOnly},
	} {
		t.Run(name, func(t *testing.T) {
			f := &fakeCluster{status: busyCluster()}
			f.status.Leader, f.status.Serving = c.knownLeader, false
			s := newClusterServer(t, f)
			s.cluster = forwardingCluster{f, leaderHandler, c.leaderLost}
			url := serveWithScript(t, s, `(await shown("#connections-details")).open = true;`)
			_, got, _ := strings.Cut(browse(t, url, "--dump-dom"), `<small id="connections-about">`)
			got, _, _ = strings.Cut(got, "</small>")
			if want := "3 " + c.source + "; those that wait come first"; got != want {
				t.Errorf("the caption of the connections is %q, want %q", got, want)
			}
		})
	}
}

func TestPageOfADrainingServerInABrowser(t *testing.T) {
	source := newFake()
	source.snap = func(int) loop.Snapshot {
		return loop.Snapshot{Draining: true, Gauges: []loop.Gauge{{Name: "keys", Limit: 10, Open: true}}}
	}
	url, _ := listen(t, newServer(t, source))
	dom := browse(t, url, "--dump-dom")
	for _, want := range []string{
		`class="state draining" role="status">draining<`, `<title>draining – Ticketing</title>`,
		`<p id="no-keys" class="empty">No key is held.</p>`, `<p id="no-refusals" class="empty">Nothing was refused.</p>`,
	} {
		if !strings.Contains(dom, want) {
			t.Errorf("the page lacks %s", want)
		}
	}
}

func TestCertificateWarningInABrowser(t *testing.T) {
	s := newServer(t, newFake())
	s.certificateWarnings = func() []string { return []string{"it expires <soon>"} }
	url, _ := listen(t, s)
	if dom := browse(t, url, "--dump-dom"); !strings.Contains(dom, `level-warning">it expires &lt;soon&gt;</li>`) {
		t.Errorf("the page lacks the warning:\n%s", dom)
	}
}

// claims matches what the page may say only once it has loaded it.
var claims = regexp.MustCompile(`No trouble|No key is held|No contention|no client waits|Nobody holds|peak [0-9]|<button id="one-free"[^>]*"danger">`)

func TestPageClaimsNothingBeforeItHasLoaded(t *testing.T) {
	_, body, _ := request(t, newServer(t, newFake()), "GET", "/")
	_, shown, _ := strings.Cut(body, "<body>")
	shown, _, _ = strings.Cut(shown, "<script>")
	for _, empty := range regexp.MustCompile(`class="empty"[^>]*>([^<]*)`).FindAllStringSubmatch(shown, -1) {
		if empty[1] != "Not loaded yet." {
			t.Errorf("the page says %q", empty[1])
		}
	}
}

// The node is a follower. It serves the page and its own status, and all other requests fail.
func TestPageAfterFailedRequestsInABrowser(t *testing.T) {
	f := &fakeCluster{status: busyCluster()}
	f.status.Leader, f.status.Serving = "n2", false
	node := newClusterServer(t, f).Handler()
	for want, fail := range map[string]http.HandlerFunc{
		"too busy": func(w http.ResponseWriter, _ *http.Request) {
			http.Error(w, `{"error":"too busy"}`, http.StatusServiceUnavailable)
		},
		"the answer has status 502": func(w http.ResponseWriter, _ *http.Request) {
			http.Error(w, "<h1>Bad Gateway</h1>", http.StatusBadGateway)
		},
		"no answer": func(http.ResponseWriter, *http.Request) { panic(http.ErrAbortHandler) },
	} {
		front := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			if r.RequestURI == "/" || r.RequestURI == "/status" {
				node.ServeHTTP(w, r)
			} else {
				fail(w, r)
			}
		}))
		t.Cleanup(front.Close)
		shown, _, _ := strings.Cut(browse(t, front.URL+"/#deploy", "--dump-dom"), "<script>")
		if claim := claims.FindString(shown); claim != "" {
			t.Errorf("%s: the page claims %q", want, claim)
		}
		for _, id := range []string{"no-problems", "no-keys", "one-holder", "no-top", "rates-about"} {
			if !regexp.MustCompile(`id="` + id + `"( class="empty")?>Not loaded: ` + want + "<").MatchString(shown) {
				t.Errorf("%s: %s does not say so", want, id)
			}
		}
		if !strings.Contains(shown, `<p id="own-figures" class="notice wide">`) {
			t.Errorf("%s: the follower's figures pass for the cluster's", want)
		}
	}
}

// Pictures for a person to look at: go test -run Pictures -artifacts.
func TestPagePictures(t *testing.T) {
	if f := flag.Lookup("test.artifacts"); f == nil || f.Value.String() != "true" {
		t.Skip("pictures of the page are made with -artifacts only")
	}
	url, _ := listen(t, newServer(t, movingSource()))
	job := serveWithScript(t, newServerWithFailedJob(t), `(await shown("#groups button")).click();`)
	pause, _ := listen(t, newServer(t, paused()))
	for name, picture := range map[string]struct {
		url     string
		options []string
	}{
		"desk.png":  {url, []string{"--window-size=1200,1000"}},
		"phone.png": {url, []string{"--window-size=500,1900"}},
		"dark.png":  {url, []string{"--window-size=1200,1000", "--blink-settings=preferredColorScheme=0"}},
		"job.png":   {job, []string{"--window-size=1200,2400"}},
		"pause.png": {pause, []string{"--window-size=1200,700"}},
	} {
		file := filepath.Join(t.ArtifactDir(), name)
		browse(t, picture.url, append(picture.options, "--screenshot="+file)...)
		info, err := os.Stat(file)
		if err != nil {
			t.Fatal(err)
		}
		if info.Size() < 10_000 {
			t.Errorf("screenshot %s has %d bytes, want at least 10000", name, info.Size())
		}
	}
}
