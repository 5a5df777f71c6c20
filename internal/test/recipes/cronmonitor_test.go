package recipes

import (
	"net/http"
	"net/http/httptest"
	"regexp"
	"strings"
	"sync/atomic"
	"testing"

	"ticketing.example/internal/test/manual"
	"ticketing.example/internal/test/need"
	"ticketing.example/internal/test/servertest"
)

// cronWithMonitor returns the cron command, changed as its recipe says for an outside monitor at url.
func cronWithMonitor(t *testing.T, url string) string {
	t.Helper()
	const page = "guide/recipes.md"
	sentence := regexp.MustCompile("For an outside monitor, write `(.*?)` in place of `(.*?)`, and append `(.*?)https://.*?`")
	advice := sentence.FindStringSubmatch(manual.Page(t, page))
	if advice == nil {
		t.Fatalf("%s has no sentence like %q", page, sentence)
	}
	newFlag, oldFlag, ping := advice[1], advice[2], advice[3]
	command := strings.TrimSpace(manual.Blocks(t, page, "Cron on several hosts", "sh")[0])
	return strings.Replace(command, oldFlag, newFlag, 1) + " " + ping + url
}

// Only a host whose run has succeeded pings the monitor, and a ping that fails does not repeat the job.
func TestCronPingsAnOutsideMonitor(t *testing.T) {
	t.Parallel()
	need.Tool(t, "curl")
	const skipped, curlFailed = 99, 22
	for name, c := range map[string]struct {
		jobExit       string
		monitorStatus int
		wantExit      int
		wantPings     int32
		wantKept      bool
	}{
		"the job succeeds": {jobExit: "0", monitorStatus: http.StatusOK, wantPings: 1, wantKept: true},
		"the job fails":    {jobExit: "3", monitorStatus: http.StatusOK, wantExit: 3},
		"the ping fails":   {jobExit: "0", monitorStatus: http.StatusBadGateway, wantExit: curlFailed, wantPings: 1, wantKept: true},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			var pings atomic.Int32
			monitor := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
				pings.Add(1)
				w.WriteHeader(c.monitorStatus)
			}))
			defer monitor.Close()
			s := servertest.Start(t, "MAX_HOLD=24h")
			k := newKitchen(t, nil, "shell")
			k.program("report", "#!/bin/sh\necho begin >> log\nuntil [ -e finish ]; do sleep 0.1; done\nexit "+c.jobExit+"\n")
			startHost := func(environ ...string) *servertest.Job {
				cmd := shell(s, cronWithMonitor(t, monitor.URL))
				cmd.Dir = k.dir
				cmd.Env = append(cmd.Env, environ...)
				return servertest.StartJob(t, cmd)
			}
			wantQuietSkip := func(when string) {
				stdout, stderr := startHost("TICKETING_WAIT=0s").Exits(skipped)
				if stdout+stderr != "" {
					t.Errorf("output of a host that skips %s is %q, want none", when, stdout+stderr)
				}
			}

			finishJob := func() { writeFile(t, k.dir+"/finish", "") }
			defer finishJob() // after a failed check, the cleanup would wait for the job

			runner := startHost()
			k.await("begin", 1)
			wantQuietSkip("during the run")
			finishJob()
			runner.Exits(c.wantExit)
			if c.wantKept {
				wantQuietSkip("after the run")
			}
			if got := pings.Load(); got != c.wantPings {
				t.Errorf("the monitor got %d pings, want %d", got, c.wantPings)
			}
		})
	}
}
