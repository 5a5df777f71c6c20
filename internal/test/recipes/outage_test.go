package recipes

import (
	"net/http"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"ticketing.example/internal/test/servertest"
)

// outage runs every recipe while no server serves it. None may do its work or report success.
func outage(t *testing.T, recipes map[string]*recipe, way string) {
	var wg sync.WaitGroup
	defer wg.Wait()
	for title, r := range recipes {
		for block, text := range r.shell {
			if !strings.Contains(text, "ticketing ") || way == "go" && r.program == "" {
				continue
			}
			k := newKitchen(t, r, way)
			cmd := k.command(block)
			cmd.Env = append(cmd.Env, "TICKETING_WAIT=1s")
			job := servertest.StartJob(t, cmd)
			wg.Go(func() {
				if way == "go" && strings.Contains(r.program, "http.") {
					servertest.Until(func() bool {
						reply, err := http.Post("http://127.0.0.1:8080/document/7", "text/plain", nil)
						if err == nil && reply.Body.Close() == nil && reply.StatusCode != http.StatusServiceUnavailable {
							t.Errorf("%s: status %s", title, reply.Status)
						}
						return err == nil
					})
				}
				select {
				case <-job.Ended:
				case <-time.After(6 * time.Second): // a try-lock has failed by now; others may wait on
					syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL)
					<-job.Ended
				}
				if code := cmd.ProcessState.ExitCode(); code == 0 || code == 10 || k.log() != "" {
					t.Errorf("%s: exit code %d, work %q\n%s", title, code, k.log(), job.Err.String())
				}
			})
		}
	}
}
