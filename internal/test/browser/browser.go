// Package browser runs headless Chromium for the tests of the dashboard. Command suits a test that reads a page once, in
// virtual time. A Tab stays open in real time, while the test presses real keys or changes what is behind the page.
package browser

import (
	"bufio"
	"encoding/json"
	"os"
	"os/exec"
	"regexp"
	"testing"
	"time"

	"ticketing.example/internal/test/need"
	"ticketing.example/internal/test/servertest"
)

// program returns the browser's path, and skips the test if there is none.
func program(t testing.TB) string {
	t.Helper()
	need.Slow(t)
	for _, name := range []string{"chromium", "chromium-browser", "google-chrome"} {
		if path, err := exec.LookPath(name); err == nil {
			return path
		}
	}
	need.Missing(t, "no chromium here: the page was not tried in a browser")
	return ""
}

// Command returns a browser with a profile of its own, which reaches only loopback addresses.
func Command(t testing.TB, args ...string) *exec.Cmd {
	t.Helper()
	return exec.Command(program(t), append([]string{
		"--headless", "--no-sandbox", "--disable-gpu", "--disable-quic", "--no-first-run",
		"--disable-background-networking", "--disable-component-update", "--disable-sync",
		"--no-proxy-server", "--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.*",
		"--hide-scrollbars", "--user-data-dir=" + t.TempDir(),
	}, args...)...)
}

// Tab is a page in a browser of its own, which it drives by the DevTools protocol. Its methods fail the test on error.
type Tab struct {
	t        testing.TB
	commands *os.File
	replies  *os.File
	reader   *bufio.Reader
	lastID   int
	session  string // empty until the page is attached, so that calls go to the browser
}

// Open shows a URL until the test finishes. args are options of the browser.
func Open(t testing.TB, url string, args ...string) *Tab {
	t.Helper()
	cmd := Command(t, append(args, "--remote-debugging-pipe")...)
	commandsIn, commands := pipe(t)
	replies, repliesOut := pipe(t)
	cmd.ExtraFiles = []*os.File{commandsIn, repliesOut}
	job := servertest.StartJob(t, cmd)
	repliesOut.Close() // so that a read fails if the browser exits
	t.Cleanup(func() {
		commands.Close() // the browser then exits
		job.AwaitExit()
	})
	tab := &Tab{t: t, commands: commands, replies: replies, reader: bufio.NewReader(replies)}
	var page struct{ TargetID, SessionID string }
	tab.Call("Target.createTarget", map[string]any{"url": "about:blank"}, &page)
	tab.Call("Target.attachToTarget", map[string]any{"targetId": page.TargetID, "flatten": true}, &page)
	tab.session = page.SessionID
	tab.Call("Page.navigate", map[string]any{"url": url}, nil)
	return tab
}

func pipe(t testing.TB) (r, w *os.File) {
	r, w, err := os.Pipe()
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { r.Close(); w.Close() })
	return r, w
}

// Call calls a method of the DevTools protocol, and decodes its result unless that is nil.
func (tab *Tab) Call(method string, params map[string]any, result any) {
	tab.t.Helper()
	check := func(err error) {
		tab.t.Helper()
		if err != nil {
			tab.t.Fatalf("%s: %v", method, err)
		}
	}
	tab.lastID++
	command, err := json.Marshal(map[string]any{"id": tab.lastID, "sessionId": tab.session, "method": method, "params": params})
	check(err)
	_, err = tab.commands.Write(append(command, 0))
	check(err)
	check(tab.replies.SetReadDeadline(time.Now().Add(servertest.Timeout)))
	var reply struct {
		ID            int // 0 for an event
		Error, Result json.RawMessage
	}
	for reply.ID != tab.lastID {
		message, err := tab.reader.ReadBytes(0)
		check(err)
		check(json.Unmarshal(message[:len(message)-1], &reply))
	}
	if reply.Error != nil {
		tab.t.Fatalf("%s: %s", method, reply.Error)
	}
	if result != nil {
		check(json.Unmarshal(reply.Result, result))
	}
}

// Eval returns the value of a JavaScript expression as text, or the exception that it throws. In the expression,
// seen(selector) is the text of an element if that is visible, and else "".
func (tab *Tab) Eval(expression string) string {
	tab.t.Helper()
	const seen = `(selector) => { const e = document.querySelector(selector); return e?.checkVisibility() ? e.innerText : ""; }`
	var answer struct {
		Result struct{ Value, Description string }
	}
	script := "(async (seen) => String(await (" + expression + ")))(" + seen + ")"
	tab.Call("Runtime.evaluate", map[string]any{"expression": script, "awaitPromise": true}, &answer)
	return answer.Result.Value + answer.Result.Description
}

// Await waits until the value of an expression of Eval matches a pattern.
func (tab *Tab) Await(expression, pattern string) {
	tab.t.Helper()
	var value string
	want := regexp.MustCompile(pattern)
	matches := servertest.Until(func() bool {
		value = tab.Eval(expression)
		return want.MatchString(value)
	})
	if !matches {
		tab.t.Fatalf("%s is %q, want %q", expression, value, pattern)
	}
}

// Click waits for an element, and clicks it.
func (tab *Tab) Click(selector string) {
	tab.t.Helper()
	quoted, _ := json.Marshal(selector)
	tab.Await("seen("+string(quoted)+") && (document.querySelector("+string(quoted)+").click(), 'clicked')", "^clicked$")
}

// Press presses keys, each of which is a character, "Enter" or "Escape". Unlike a script's events, they have the browser's
// default actions.
func (tab *Tab) Press(keys ...string) {
	tab.t.Helper()
	for _, key := range keys {
		event := map[string]any{"type": "keyDown", "key": key, "text": key}
		if code, isNamed := map[string]int{"Enter": '\r', "Escape": 0x1b}[key]; isNamed {
			event["windowsVirtualKeyCode"] = code
			delete(event, "text")
		}
		tab.Call("Input.dispatchKeyEvent", event, nil)
		tab.Call("Input.dispatchKeyEvent", map[string]any{"type": "keyUp", "key": key}, nil)
	}
}
