package admin

import (
	"context"
	"encoding/json"
	"errors"
	"math"
	"net/http"
	"net/http/httptest"
	"regexp"
	"strings"
	"testing"
	"time"

	"ticketing.example/internal/api"
	"ticketing.example/internal/replica"
	"ticketing.example/loop"
)

// paused is a server that grants no key for 27 s.
func paused() *fakeSource {
	f := newFake()
	f.snap = func(queues int) loop.Snapshot {
		snap := busySnapshot(queues)
		snap.PausedUntil = time.Now().Add(27 * time.Second)
		return snap
	}
	return f
}

// The pause is reported wherever an operator may look. The server is still ready, so that clients connect and
// queue.
func TestPauseIsTold(t *testing.T) {
	s := newServer(t, paused())
	for path, want := range map[string]string{
		"/readyz":  "ready, but no key is granted until ",
		"/status":  `"paused_until": "`,
		"/metrics": "ticketing_pause_seconds 2",
		"/keys":    `"paused": true`,
	} {
		code, body, _ := request(t, s, "GET", path)
		if code != 200 {
			t.Errorf("%s during a pause: status is %d, want 200", path, code)
		}
		if !strings.Contains(body, want) {
			t.Errorf("%s during a pause: body lacks %q; it begins %.200q", path, want, body)
		}
	}
	s = newServer(t, newFake())
	for path, want := range map[string]string{"/readyz": "ready\n", "/metrics": "ticketing_pause_seconds 0\n"} {
		code, body, _ := request(t, s, "GET", path)
		if code != 200 {
			t.Errorf("%s without a pause: status is %d, want 200", path, code)
		}
		if !strings.Contains(body, want) {
			t.Errorf("%s without a pause: body lacks %q; it begins %.200q", path, want, body)
		}
	}
	if _, body, _ := request(t, s, "GET", "/status"); strings.Contains(body, "paused_until") {
		t.Error("/status tells of a pause, and there is none")
	}
}

func TestPauseInABrowser(t *testing.T) {
	wantReading(t, newServer(t, paused()), "", `
	  await loaded("no-problems");
	  const warnings = document.body.innerText.match(/no key is granted until|wait for the pause to end/gi);
	  note(seen("state"), seen("no-problems"), warnings);`,
		`paused \| Not known until the pause is over. \| no key is granted until,wait for the pause to end`)
}

func TestForgottenHoldersInABrowser(t *testing.T) {
	url, _ := listen(t, newServer(t, paused()))
	dom := browse(t, url+"/#deploy", "--dump-dom")
	for _, id := range []string{"no-keys", "one-holder"} {
		text := regexp.MustCompile(`id="` + id + `"[^<]*`).FindString(dom)
		if want := "may have forgotten holders"; !strings.Contains(text, want) {
			t.Errorf("the page has %s, want %q there", text, want)
		}
	}
}

// One holder of a pool has renewed its lease since the crash, so the server knows it. It may have forgotten others.
func TestNoCountOfHoldersIsAFactInThePauseInABrowser(t *testing.T) {
	holder := poolHolders(4, 2)[0]
	holder.Key = []byte("order/gpu")
	s, source := newServerWithGroups(t, holder)
	source.snap = paused().snap
	wantReading(t, s, "/#order/gpu", `
	  await loaded("groups-about", "one-holder");
	  const holders = (group) => byId("groups").querySelector("[value='" + group + "']").closest("tr").querySelector("[data-label=holders]").textContent;
	  note(holders("order/"), holders("report"), seen("groups-about"));
	  note(seen("one-holder"), seen("free-slots"));
	  note(document.querySelector("[data-rate=keys] .total").textContent, document.querySelector("#limits [data-gauge=keys] .numbers").textContent);`,
		`1 known \| 0 known \| .* holders may be unknown: in the pause after a crash.*`,
		`Held by job-a .* It may have other holders: in the pause after a crash.* \| `,
		`more may be held, in the pause \| 7 known, of 1,048,576 .*`)
}

// electedCluster is a leader that serves after some looks at its status.
type electedCluster struct {
	fakeCluster
	looksLeft    int
	resumedEarly bool
}

func (e *electedCluster) Status() replica.Status {
	e.looksLeft--
	return replica.Status{Node: "n1", Leader: "n1", Serving: e.looksLeft <= 0}
}

func (e *electedCluster) Resume(context.Context) error {
	e.resumedEarly = e.looksLeft > 0
	return nil
}

// A leader that is still loading the locks would say that there is no pause, and then begin it.
func TestResumeWaitsForANewLeaderToServe(t *testing.T) {
	s := newServer(t, paused())
	leader := &electedCluster{looksLeft: 4}
	s.cluster = leader
	r := httptest.NewRequest("POST", "/resume", strings.NewReader("{}"))
	r.RemoteAddr = "127.0.0.1:5000"
	r.Header.Set("Content-Type", "application/json")
	w := httptest.NewRecorder()
	s.Handler().ServeHTTP(w, r)
	if w.Code != http.StatusOK {
		t.Errorf("status is %d, want 200: %s", w.Code, w.Body)
	}
	if leader.resumedEarly {
		t.Error("the pause was cancelled before the leader served, want after")
	}
}

func TestResumeFailsIfTheLeaderDoesNotServe(t *testing.T) {
	s := newServer(t, paused())
	leader := &electedCluster{looksLeft: math.MaxInt}
	s.cluster = leader
	ctx, cancel := context.WithTimeout(t.Context(), 3*servingPollInterval)
	defer cancel()
	if err := s.resumeCluster(ctx); !errors.Is(err, errNotServing) {
		t.Errorf("the error is %v, want %v", err, errNotServing)
	}
	if leader.resumedEarly {
		t.Error("the pause was cancelled, want it left as it is")
	}
}

func TestFreeingNothingTellsOfForgottenHolders(t *testing.T) {
	url, _ := listen(t, newServer(t, paused()))
	_, answer := post(t, url, "/keys/free", `{"key":"deploy","token":"7"}`)
	if !strings.Contains(answer.Error, api.ForgottenHolders) {
		t.Errorf("the error is %q, want %q in it", answer.Error, api.ForgottenHolders)
	}
}

// The pause is one for all keys, so a body that names a key must not cancel it.
func TestResumeTakesNoMembers(t *testing.T) {
	for body, wantError := range map[string]string{
		``:             "",
		"\n":           "",
		`{}`:           "",
		`null`:         "the body must be one JSON object",
		`{"key": "a"}`: `"key" is unknown: the object must be empty`,
		`["a"]`:        "the body must be one JSON object",
		`"a"`:          "the body must be one JSON object",
		`{`:            "the body must be one JSON object: unexpected EOF, at byte 1",
	} {
		source := paused()
		url, _ := listen(t, newServer(t, source))
		code, answer := post(t, url, "/resume", body)
		wantCode, wantResumes := http.StatusOK, int64(1)
		if wantError != "" {
			wantCode, wantResumes = http.StatusBadRequest, 0
		}
		if code != wantCode {
			t.Errorf("body %q: status is %d, want %d", body, code, wantCode)
		}
		if answer.Error != wantError {
			t.Errorf("body %q: the error is %q, want %q", body, answer.Error, wantError)
		}
		if got := source.resumed.Load(); got != wantResumes {
			t.Errorf("body %q: the server was resumed %d times, want %d", body, got, wantResumes)
		}
	}
}

func TestResumeTakesNoQuery(t *testing.T) {
	source := paused()
	url, _ := listen(t, newServer(t, source))
	if code, answer := post(t, url, "/resume?key=a", "{}"); code != http.StatusBadRequest {
		t.Errorf("status is %d with the error %q, want 400", code, answer.Error)
	}
	if got := source.resumed.Load(); got != 0 {
		t.Errorf("the server was resumed %d times, want never", got)
	}
}

// A pause is ended from the node's own machine, or with the admin token.
func TestWhoMayResume(t *testing.T) {
	for name, c := range map[string]struct {
		remote string
		header string
		token  string // the server's admin token
		code   int
	}{
		"this machine":              {"127.0.0.1:5000", "", "", 200},
		"this machine, with tokens": {"127.0.0.1:5000", "", "s3cret", 200},
		"another":                   {"10.0.0.2:5000", "", "s3cret", 403},
		"another with the token":    {"10.0.0.2:5000", "Authorization: Bearer s3cret", "s3cret", 200},
		"another with a wrong one":  {"10.0.0.2:5000", "Authorization: Bearer s3cres", "s3cret", 403},
		"another with a part of it": {"10.0.0.2:5000", "Authorization: Bearer s3c", "s3cret", 403},
		"no token is set":           {"10.0.0.2:5000", "Authorization: Bearer ", "", 403},
		"this, with a wrong token":  {"127.0.0.1:5000", "Authorization: Bearer x", "s3cret", 403},
		"a web page":                {"127.0.0.1:5000", "Origin: http://elsewhere.example", "s3cret", 403},
	} {
		source := paused()
		s := newServer(t, source)
		s.token = []byte(c.token)
		r := httptest.NewRequest("POST", "/resume", strings.NewReader("{}"))
		r.RemoteAddr = c.remote
		r.Header.Set("Content-Type", "application/json")
		if field, value, ok := strings.Cut(c.header, ": "); ok {
			r.Header.Set(field, value)
		}
		w := httptest.NewRecorder()
		s.Handler().ServeHTTP(w, r)
		var answer api.ResumeAnswer
		if err := json.Unmarshal(w.Body.Bytes(), &answer); err != nil {
			t.Fatal(err)
		}
		done := c.code == http.StatusOK
		if w.Code != c.code {
			t.Errorf("%s: status is %d, want %d", name, w.Code, c.code)
		}
		if answer.Paused != done {
			t.Errorf("%s: the answer reports a cancelled pause: %t, want %t", name, answer.Paused, done)
		}
		if accepted := answer.Error == ""; accepted != done {
			t.Errorf("%s: the request is accepted: %t, want %t (error: %q)", name, accepted, done, answer.Error)
		}
		var wantResumes int64
		if done {
			wantResumes = 1
		}
		if got := source.resumed.Load(); got != wantResumes {
			t.Errorf("%s: the server was resumed %d times, want %d", name, got, wantResumes)
		}
	}
}
