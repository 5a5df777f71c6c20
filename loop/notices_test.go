package loop

import (
	"encoding/json"
	"log/slog"
	"strings"
	"testing"

	"ticketing.example/auth"
	"ticketing.example/codec"
)

// countCloseReasons parses a JSON log. It returns the number of lines about closed connections, and how many
// connections they report for each reason.
func (l *logBuffer) countCloseReasons(t *testing.T) (lines int, times map[string]int) {
	t.Helper()
	times = make(map[string]int)
	for line := range strings.Lines(l.text()) {
		var n struct {
			Msg, Reason, Client string
			Times               int
		}
		if err := json.Unmarshal([]byte(line), &n); err != nil {
			t.Fatal(err)
		}
		if n.Msg == "connection closed by the server" {
			if !strings.HasPrefix(n.Client, "127.0.0.1:") {
				t.Errorf("%s: client %q", n.Reason, n.Client)
			}
			lines++
			times[n.Reason] += n.Times
		}
	}
	return lines, times
}

// A client that fails all the time does not fill the log, and does not keep lines about
// other reasons out of it.
func TestNoticesAreThrottledByReason(t *testing.T) {
	secrets, err := auth.NewSecrets([]byte("hush"))
	if err != nil {
		t.Fatal(err)
	}
	log := &logBuffer{}
	srv := startServer(t, func(c *Config) {
		c.Secrets = secrets
		c.Logger = slog.New(slog.NewJSONHandler(log, nil))
	})
	const noisy = 200
	for range noisy {
		p := dial(t, srv)
		p.send([]byte("no such digest\n"))
		p.mustReadNonce()
		p.wantErrorAndEOF("auth_failed")
		p.Close()
	}
	p := dial(t, srv)
	p.send(append(auth.AppendResponse(nil, []byte("hush"), p.mustReadNonce()), '?'))
	p.wantErrorAndEOF("bad_op")
	lines, times := log.countCloseReasons(t)
	if times["bad_op"] != 1 {
		t.Errorf("bad_op was told %d times behind %d of auth_failed", times["bad_op"], noisy)
	}
	if times["auth_failed"] == 0 || lines > noisy/2 {
		t.Errorf("%d ends were told in %d lines", noisy, lines)
	}
	if strings.Contains(log.text(), "hush") || strings.Contains(log.text(), "no such digest") {
		t.Error("the log repeats what clients send")
	}
}

// A log line that the rate limit suppresses allocates nothing.
func TestSuppressedLogLinesAllocateNothing(t *testing.T) {
	srv := startServer(t, func(c *Config) { c.Logger = slog.New(slog.NewJSONHandler(&logBuffer{}, nil)) })
	l := srv.loops[0]
	p := dial(t, srv)
	p.sendAcquire(1, 0, 30, "k")
	p.wantReply(codec.OpGranted)
	allocs := runOnLoop(srv.loops[0], func() float64 {
		s := &session{endReason: EndAuthFailed}
		l.logEnd(s) // takes the line of this interval
		return testing.AllocsPerRun(100, func() { l.logEnd(s) })
	})
	if allocs != 0 {
		t.Errorf("%v allocations for an end that is not told", allocs)
	}
}
