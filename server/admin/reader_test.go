package admin

import (
	"context"
	"fmt"
	"html"
	"io"
	"regexp"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"ticketing.example/internal/replica"
	"ticketing.example/loop"
	"ticketing.example/server/history"
)

// These tests act as the dashboard's reader, in a browser.

// readerTools are what a script of wantReading can use. The page's time is virtual: a sleep costs nothing, but it can
// overtake an answer, so wait for an answer's effect.
const readerTools = `
  const byId = (id) => document.getElementById(id);
  const sleep = (millis) => new Promise((r) => setTimeout(r, millis));
  const until = async (ok) => { while (!ok()) await sleep(50); };
  const seen = (id) => (byId(id)?.checkVisibility() ? byId(id).innerText : "");
  const loaded = (...ids) => until(() => ids.every((id) => !["", "Not loaded yet."].includes(seen(id))));
  const note = (...values) => (document.body.dataset.notes = (document.body.dataset.notes ?? "") + values.join(" | ") + "\n");
  const type = (text) => { byId("search").value = text; byId("search").dispatchEvent(new Event("input")); };
  const enter = () => byId("search").dispatchEvent(new KeyboardEvent("keydown", { key: "Enter" }));
  const realFetch = fetch;
`

// wantReading runs a script on the page at path, and compares what it notes with one pattern for each note.
func wantReading(t *testing.T, s *Server, path, script string, patterns ...string) {
	t.Helper()
	dom := browse(t, serveWithScript(t, s, readerTools+script)+path, "--dump-dom", "--window-size=500,600", "--virtual-time-budget=40000")
	_, notes, _ := strings.Cut(dom, `data-notes="`)
	notes, _, _ = strings.Cut(notes, `"`)
	notes = html.UnescapeString(notes)
	if want := "^" + strings.Join(patterns, "\n") + "\n$"; !regexp.MustCompile(want).MatchString(notes) {
		t.Errorf("the reader notes\n%s\nwant\n%s", notes, want)
	}
}

// soundSource is a healthy server on which the keys are held, the first one longest.
func soundSource(keys ...string) *fakeSource {
	source := sourceWith(loop.Gauge{Name: "keys", Limit: 1000, Open: true})
	for i, key := range keys {
		granted := time.Now().Add(time.Duration(i-len(keys)) * time.Second)
		source.locks = append(source.locks, loop.Lock{Key: []byte(key), Token: uint64(7001 + i), Connection: 1, Granted: granted, Ends: granted.Add(time.Hour)})
	}
	return source
}

func TestNoVerdictStaysWithoutAnAnswerInABrowser(t *testing.T) {
	for name, fault := range map[string]string{
		"stopped": `() => Promise.reject(new TypeError())`,
		"frozen":  `(...request) => sleep(9500).then(() => realFetch(...request))`,
	} {
		t.Run(name, func(t *testing.T) {
			wantReading(t, newServer(t, soundSource("a")), "", `
			  const look = () => note(seen("state"), seen("verdict"), seen("no-problems"), seen("old-figures"));
			  await shown("#keys button");
			  look();
			  window.fetch = `+fault+`;
			  await sleep(8500);
			  look();
			  window.fetch = realFetch;
			  await until(() => !seen("old-figures"));
			  look();`,
				`ready \| OK: the node serves \| No trouble with locks was found. \| `,
				`unreachable \| UNKNOWN: this node \(127\S+\) does not answer \| Not known.* \| This node \(127\S+\) does not answer, so the figures below are old: they are from \d.*`,
				`ready \| OK: the node serves \| No trouble with locks was found. \| `)
		})
	}
}

// silentLeader is the cluster of a follower whose leader does not answer.
type silentLeader struct{ *fakeCluster }

func (silentLeader) AskLeader(context.Context, string, string, []byte) (int, []byte, error) {
	return 0, nil, io.EOF
}

func TestMemberWithoutItsLeaderInABrowser(t *testing.T) {
	for leader, c := range map[string]struct{ cause, ofLists string }{
		"":   {"n1 knows no leader", "Not known: this node knows no leader."},
		"n2": {"The leader n2 does not answer", "Not known: the leader n2 does not answer."},
	} {
		f := &fakeCluster{status: busyCluster()}
		f.status.Leader, f.status.Serving = leader, false
		f.status.Members[1].Health = &replica.Health{SilentSeconds: 61, Behind: 3, WriteSeconds: 0.001, DiskFree: 1e9, DiskSize: 2e9}
		f.status = withReports(f.status)
		s := newClusterServer(t, f)
		s.cluster, s.source.(*fakeSource).err = silentLeader{f}, replica.ErrNotLeader
		wantReading(t, s, "/#a", `
		  await loaded("own-figures", "no-keys", "one-holder");
		  note(seen("own-figures"));
		  note(seen("no-keys"), seen("no-problems"), seen("one-holder"));
		  note(seen("limits-title"), seen("refusals-title"));
		  note(...[...byId("members").rows[1].cells].slice(2, 6).map((cell) => cell.textContent));`,
			c.cause+", so the cluster's locks are not known. The figures below are those of n1 alone.",
			strings.Join([]string{c.ofLists, c.ofLists, c.ofLists}, ` \| `),
			`Limits on n1 alone \| Refusals since startup on n1 alone`,
			`unreachable, silent for 1 min 1 s \| – \| – \| –`)
	}
}

// A follower needs 8 s to give up on a leader that hangs.
func TestFiguresOfAHungLeaderAreMarkedInABrowser(t *testing.T) {
	leader, f := &fakeCluster{status: busyCluster()}, &fakeCluster{status: busyCluster()}
	leader.status.Node, leader.status.Leader = "n2", "n2"
	f.status.Leader, f.status.Serving = "n2", false
	s := newClusterServer(t, f)
	s.cluster = forwardingCluster{fakeCluster: f, leader: newClusterServer(t, leader).Handler()}
	wantReading(t, s, "", `
	  await loaded("no-keys", "no-problems");
	  note(seen("limits-title"), seen("old-figures"));
	  window.fetch = (path, options) => (path === "./status" ? realFetch(path, options) : new Promise(() => {}));
	  await loaded("old-figures");
	  note(seen("old-figures"), seen("verdict").includes("does not answer"));`,
		`Limits on the leader n2 \| `, `The leader n2 has not answered yet, so the figures below are old: .* \| false`)
}

// The history is loaded only every fifth poll. Until then, it would say "no client waits now" beside a lost leader.
func TestHistoryIsReloadedWhenTheLeaderIsLostInABrowser(t *testing.T) {
	wantReading(t, newClusterServer(t, &fakeCluster{status: busyCluster()}), "", `
	  await loaded("no-top");
	  let isReloaded = false;
	  window.fetch = async (path, options) => {
	    isReloaded ||= path.includes("/history/top");
	    const text = await (await realFetch(path, options)).text();
	    return new Response(text.replaceAll('"serving": true', '"serving": false').replaceAll('"leader": "n1"', '"leader": ""'));
	  };
	  await loaded("own-figures");
	  note(isReloaded);`,
		"true")
}

func TestDeadlockNeedsAttentionInABrowser(t *testing.T) {
	s := newServerWithWaits(t, loop.Lock{Connection: 1}, chainWait{1, "2", time.Second}, chainWait{2, "a", time.Second})
	wantReading(t, s, "", `
	  await shown("#problems tr");
	  note(...[...byId("problems").rows[0].cells].map((cell) => cell.textContent));`,
		`possible deadlock \| 2 \| each holder waits for the next key: 2 → a → 2 \| 2 is held by worker.*; a is held by worker.*`)
}

func TestEnterOpensTheKeyThatWasMeantInABrowser(t *testing.T) {
	wantReading(t, newServer(t, soundSource("order/121", "order/12")), "", `
	  for (const text of ["order/12", "order/1", "order/12 ", "never", "order 12", "é".repeat(65)]) {
	    type(text);
	    enter();
	    await loaded("one-holder");
	    note(seen("one-key"), seen("one-holder"));
	    byId("one-close").click();
	  }`,
		`order/12 \| Held by .*`, `order/1 \| Nobody holds this key.`, `order/12 \| Held by .*`, `never \| Nobody holds this key.`,
		`order 12 \| This text cannot be a key.*`, `é+ \| This text cannot be a key.*`)
}

func TestKeyIsFoundAsItIsShownInABrowser(t *testing.T) {
	wantReading(t, newServer(t, soundSource("other", "a\tb\u202e", `dir\tmp`, "dir\tmp")), "", `
	  await shown("#keys button");
	  for (const text of ["a\\tb\\u202e", "dir\\tmp", "other "]) {
	    byId("keys-about").textContent = "";
	    type(text);
	    await until(() => seen("keys-about").includes(" of "));
	    enter();
	    await loaded("one-holder");
	    note(seen("keys-about"), location.hash);
	    byId("one-close").click();
	  }`,
		`1 of 4 \| #a%09b%E2%80%AE`, `2 of 4 \| #dir%5Ctmp`, `1 of 4 \| #other`)
}

func TestStoppedNodeIsNamedBesideAPanelInABrowser(t *testing.T) {
	s := newClusterServer(t, &fakeCluster{status: busyCluster()})
	s.source = soundSource("a")
	wantReading(t, s, "/#a", `
	  await loaded("one-holder", "keys-about");
	  window.fetch = () => Promise.reject(new TypeError());
	  await loaded("old-figures");
	  byId("one").scrollIntoView();
	  const warning = byId("old-figures").getBoundingClientRect();
	  note(seen("old-figures"), scrollY > 0, warning.top >= 0, warning.bottom <= byId("one-key").getBoundingClientRect().top);`,
		`This node \(n1\) does not answer, .* \| true \| true \| true`)
}

// A script cannot move the real pointer, so it makes every element match :hover.
func TestOnlyAMovingPointerHoldsAListInABrowser(t *testing.T) {
	wantReading(t, newServer(t, shiftingSource{soundSource("a", "b"), new(atomic.Int64)}), "", `
	  await shown("#keys button");
	  window.matchMedia = () => ({ matches: true });
	  byId("keys").matches = () => true;
	  const move = () => byId("keys").dispatchEvent(new PointerEvent("pointermove", { bubbles: true }));
	  move();
	  const before = seen("keys");
	  for (let i = 0; i < 30; i++) await sleep(200).then(move);
	  note(seen("keys") === before);
	  await until(() => seen("keys") !== before);
	  note("redrawn");`,
		"true", "redrawn")
}

func TestCutListsSaySoInABrowser(t *testing.T) {
	source := soundSource("busy")
	source.locks[0].Waiters, source.queue = 1500, make([]loop.Waiting, 1500)
	wantReading(t, newServer(t, leakingSource{source}), "/#busy%20", `
	  byId("connections-details").open = true;
	  await loaded("one-holder", "connections-about");
	  note(byId("queue").rows.length, seen("more-waiters"), seen("more-connections"));`,
		`100 \| Not shown: 1,400 more waiters. \| Not shown: 974 more connections.`)
}

func TestViewIsKeptInTheURLInABrowser(t *testing.T) {
	const look = `const look = () => note(location.search + location.hash, byId("search").value, byId("sort").value, seen("group-filter"), seen("one-key"));`
	s, _ := newServerWithIncidents(t)
	wantReading(t, s, "", look+`
	  (await shown("#groups [value='order/']")).click();
	  for (const text of ["o", "or"]) type(text);
	  byId("sort").value = "age";
	  byId("sort").dispatchEvent(new Event("change"));
	  (await shown("#keys button[value^='order/']")).click();
	  for (let i = 0; i < 5; i++) {
	    if (i > 0) await new Promise((r) => { addEventListener("popstate", r, { once: true }); history.back(); });
	    look();
	  }`,
		`\?search=or&group=order%2F&sort=age#order%2F\S+ \| or \| age \| Group order/ × \| order/\S+`,
		`\?search=or&group=order%2F&sort=age \| or \| age \| Group order/ × \| `,
		`\?search=or&group=order%2F \| or \| wait \| Group order/ × \| `,
		`\?group=order%2F \|  \| wait \| Group order/ × \| `,
		` \|  \| wait \|  \| `)
	wantReading(t, s, "/?search=rep&group=report&sort=left#report", look+`await loaded("keys-about"); look(); note(seen("keys-about"));`,
		`\S+ \| rep \| left \| Group report × \| report`, `1 of \d+`)
}

func TestFooterWorksWithATokenInABrowser(t *testing.T) {
	s := newServer(t, soundSource())
	s.token, s.tokenForReads = []byte("sesame"), true
	wantReading(t, s, "", `
	  await shown("#login:not([hidden])");
	  byId("login-token").value = "sesame";
	  document.querySelector("#login button").click();
	  await shown("#logout:not([hidden])");
	  for (const e of [...document.querySelectorAll("nav > *")].filter((e) => e.checkVisibility())) {
	    if (e.href) {
	      note(e.textContent, (await fetch(e.href)).status);
	      continue;
	    }
	    e.click();
	    await loaded("raw-text");
	    note(e.textContent, seen("raw-text").replaceAll("\n", " ").slice(0, 150));
	    byId("raw-close").click();
	  }`,
		`status \| \{ +"version".*`, `metrics \| # HELP .*`, `readiness \| 200`, `profiles \| .*curl -H "Authorization: Bearer .*`)
}

// shiftingSource changes with each listing: the keys a and b swap places, and their queues grow.
type shiftingSource struct {
	*fakeSource
	listings *atomic.Int64
}

func (s shiftingSource) Locks(_ context.Context, f func(*loop.Lock)) error {
	n := int(s.listings.Add(1))
	for i, hold := range s.locks {
		hold.Waiters = 10*n + (n+i)%2
		f(&hold)
	}
	return nil
}

func (s shiftingSource) Lock(ctx context.Context, key string, waiters int) (loop.Lock, []loop.Waiting, bool, error) {
	hold, queue, held, err := s.fakeSource.Lock(ctx, key, waiters)
	hold.Waiters = int(s.listings.Load())
	return hold, queue, held, err
}

func TestRefreshKeepsSelectionAndFocusInABrowser(t *testing.T) {
	s := newServer(t, shiftingSource{soundSource("a", "b"), new(atomic.Int64)})
	wantReading(t, s, "/?sort=waiters#a", `
	  byId("connections-details").open = true;
	  await loaded("one-numbers", "keys-about", "connections-about");
	  const order = () => [...byId("keys").querySelectorAll("button")].map((b) => b.value).join("");
	  for (const [selector, text] of [["#one-numbers", "7001"], ["#keys td:last-child", "10.0.0.7:1"], ["#connections td", "10.0.0.7:5"]]) {
	    const node = document.querySelector(selector).firstChild;
	    const at = node.data.indexOf(text);
	    getSelection().setBaseAndExtent(node, at, node, at + text.length);
	    for (let swaps = 0; swaps < 2; swaps++) {
	      const before = order();
	      await until(() => order() !== before);
	    }
	    note(String(getSelection()));
	  }
	  getSelection().empty();
	  for (const selector of ["#keys button", "#connections button"]) {
	    const focused = document.querySelector(selector);
	    const before = [focused.value, order()];
	    focused.focus();
	    await until(() => order() !== before[1]);
	    note(document.activeElement === focused, focused.value === before[0]);
	  }`,
		`7001`, `10.0.0.7:1`, `10.0.0.7:5`, `true \| true`, `true \| true`)
}

// forgetfulSource pauses after a crash, so that a freed key gets an unknown holder.
type forgetfulSource struct {
	*fakeSource
	isFreed *atomic.Bool
}

func (f forgetfulSource) Lock(ctx context.Context, key string, waiters int) (loop.Lock, []loop.Waiting, bool, error) {
	if f.isFreed.Load() {
		return loop.Lock{Key: []byte(key), Token: 9000, Waiters: 1}, nil, true, nil
	}
	return f.fakeSource.Lock(ctx, key, waiters)
}

func (f forgetfulSource) Free(context.Context, string, uint64) (bool, error) {
	f.isFreed.Store(true)
	return true, nil
}

func TestConfirmationOfFreeIsInViewInABrowser(t *testing.T) {
	source := paused()
	source.locks = soundSource("job").locks
	wantReading(t, newServer(t, forgetfulSource{source, new(atomic.Bool)}), "/#job", `
	  const inView = (id) => {
	    const box = byId(id).getBoundingClientRect();
	    return box.top >= 0 && box.left >= 0 && box.bottom <= innerHeight && box.right <= innerWidth;
	  };
	  (await shown("#one-free:not([hidden])")).click();
	  note(inView("ask"));
	  byId("ask-yes").click();
	  await loaded("notice");
	  note(seen("notice").replaceAll(/\n+/g, " "));
	  for (const y of [0, 900, 100000]) {
	    scrollTo(0, y);
	    note(inView("notice"));
	  }`,
		"true", `Freed job, held by .* job stays locked: .* free the unknown holder, which has the token 9000; .*`, "true", "true", "true")
}

func TestTargetsFitAFingerInABrowser(t *testing.T) {
	const leastPixels = 32
	s, _ := newServerWithIncidents(t)
	wantReading(t, s, "/#report", fmt.Sprintf(`
	  byId("connections-details").open = true;
	  await loaded("one-holder", "keys-about", "connections-about");
	  const targets = [...document.querySelectorAll("a, button, summary, input, select")].filter((e) => e.checkVisibility());
	  note(targets.length > 20, targets.filter((e) => e.offsetHeight < %d).map((e) => e.textContent + ": " + e.offsetHeight + " px"));`, leastPixels),
		`true \| `)
}

// The browser's language is American English, in which a time would have "PM".
func TestTimesHaveOneFormInABrowser(t *testing.T) {
	t.Setenv("TZ", "Asia/Tokyo")
	at := time.Date(2026, 1, 31, 6, 0, 0, 0, time.UTC)
	source := soundSource("a")
	source.locks[0].Granted, source.locks[0].GaveUp = at, at.Add(time.Second)
	source.snap = func(int) loop.Snapshot {
		snap := busySnapshot(0)
		snap.PausedUntil = at.Add(2 * time.Second).In(time.FixedZone("", -5*3600))
		return snap
	}
	s := newServer(t, source)
	s.history = history.New(history.Config{Loops: 1, Groups: s.groups}, at)
	s.certificateWarnings = func() []string {
		return []string{"/tls/2026-01-31T06:00:00Z.pem expires at 2026-01-31T06:00:03Z: renew it"}
	}
	wantReading(t, s, "/#a", `
	  await loaded("one-numbers", "timeline", "findings");
	  note(seen("timeline").match(/2026\S+ \S+/), seen("one-numbers").match(/gave up.*/));
	  note(seen("findings").match(/until \S+ \S+/), seen("findings").match(/\S+ expires.*/));
	  const chart = document.querySelector("[data-rate=keys] svg");
	  chart.dispatchEvent(new PointerEvent("pointermove"));
	  window.fetch = () => Promise.reject(new TypeError());
	  await loaded("old-figures");
	  note(chart.parentNode.innerText.match(/ at .*/), seen("old-figures").match(/from .*/), seen("time-zone"));`,
		`2026-01-31 15:00:00 \| gave up at 2026-01-31 15:00:01`,
		`until 2026-01-31 15:00:02 \| /tls/2026-01-31T06:00:00Z.pem expires at 2026-01-31 15:00:03: renew it`,
		` at \d\d:\d\d:\d\d \| from \d\d:\d\d:\d\d. \| Times are in Asia/Tokyo`)
}

// The page has signed in with a read token that the server no longer has.
func TestReplacedTokenIsNotCalledTheAdminTokenInABrowser(t *testing.T) {
	s := newServer(t, soundSource("a"))
	s.token, s.readToken, s.tokenForReads = []byte("sesame"), []byte("old"), true
	wantReading(t, s, "/#a", `
	  await shown("#login:not([hidden])");
	  byId("login-token").value = "old";
	  document.querySelector("#login button").click();
	  (await shown("#one-free:not([hidden])")).click();
	  window.fetch = (path, options) => realFetch(path, { ...options, headers: { ...options.headers, Authorization: "Bearer replaced" } });
	  byId("ask-yes").click();
	  await loaded("ask-error");
	  await until(() => seen("state") !== "ready"); // the next poll is refused too
	  note(seen("state"), seen("ask-error"));`,
		`the bearer token is wrong \| the bearer token is wrong`)
}
