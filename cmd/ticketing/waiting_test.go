package main

import (
	"math"
	"strings"
	"testing"
	"time"

	"ticketing.example/client"
	"ticketing.example/client/scripted"
	"ticketing.example/internal/test/servertest"
)

// Cron mails every line, so an outage that one bad node can cause is not reported.
func TestWithoutATerminalOnlyALongOutageIsReported(t *testing.T) {
	for outage, wantLines := range map[time.Duration]int{4 * time.Second: 0, 6 * time.Second: 1} {
		inVirtualTime(t, func(t *testing.T, srv *scripted.Server, cl *client.Client) {
			srv.RefuseDials(math.MaxInt8)
			var flags attemptFlags
			flags.setDefaults(outage, defaultWait)
			var stderr strings.Builder
			if _, err := flags.acquireWithRetries(t.Context(), &process{stderr: &stderr}, cl, []string{"k"}, nil); err == nil {
				t.Fatal("the acquire has succeeded, want an error")
			}
			if lines := strings.Count(stderr.String(), "no connection yet"); lines != wantLines {
				t.Errorf("an outage of %v is reported %d times, want %d; stderr is %q", outage, lines, wantLines, stderr.String())
			}
		})
	}
}

func TestOnATerminalAShortOutageIsReported(t *testing.T) {
	t.Parallel()
	frozen := newPeer(t, nil, scripted.Honest())
	frozen.Greeting("")
	job, _ := servertest.StartOnTerminal(t, nil, "exec ticketing lock k --wait=4s --addr=$0 -- true", frozen.addr)
	job.AwaitStdout(0, "no connection yet")
	job.AwaitExit()
}
