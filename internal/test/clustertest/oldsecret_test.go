package clustertest

import (
	"fmt"
	"net/http"
	"os/exec"
	"strings"
	"testing"

	"ticketing.example/internal/test/servertest"
)

func TestOperatorSeesWhoUsesTheOldSecret(t *testing.T) {
	t.Parallel()
	for _, setting := range []string{"AUTH_SECRET_FILE", "ACCESS_FILE"} {
		t.Run(setting, func(t *testing.T) {
			dir, httpAddr := t.TempDir(), servertest.FreeAddr()
			file := mustWriteFileIn(t, dir, "billing.secret", "one\n")
			settings := []string{"HTTP_ADDR=" + httpAddr, "MAX_HOLD=1h", "AUTH_SECRET_FILE=" + file}
			if setting == "ACCESS_FILE" {
				settings = append(settings[:2], "AUTH_SECRET=all", "ACCESS_FILE="+mustWriteFileIn(t, dir, "access.toml", billingAccessFile))
			}
			s := servertest.Start(t, settings...)
			reload := func(secrets string) {
				mustWriteFileIn(t, dir, "billing.secret", secrets)
				servertest.Run(t, 0, "reload", "--admin-addr="+s.Admin)
			}
			startHolder := func(secret string) (name string) {
				cmd := exec.Command(servertest.Program(t), "lock", "billing/"+secret, "--addr="+s.Client, "--", "sh", "-c", "echo holding; exec sleep 600")
				cmd.Env = servertest.Environ("AUTH_SECRET="+secret, "PATH=/usr/bin:/bin")
				servertest.StartJob(t, cmd).AwaitStdout(0, "holding")
				return fmt.Sprintf("sh[%d]", cmd.Process.Pid)
			}
			awaitListed := func(want string) {
				t.Helper()
				var out string
				if !servertest.Until(func() bool {
					out = servertest.Run(t, 0, "connections", "--old-secret", "--admin-addr="+s.Admin)
					return strings.Contains(out, want) && strings.Count(out, " old\n") == strings.Count(want, "sh[")
				}) {
					t.Fatalf("want %q:\n%s", want, out)
				}
			}
			callAndWantOldCount := func(secret string, wantOld float64) {
				t.Helper()
				req, _ := http.NewRequest("POST", "http://"+httpAddr+"/v1/inspect", strings.NewReader(`{"key":"billing/x"}`))
				req.Header.Set("Authorization", "Bearer "+secret)
				resp, err := http.DefaultClient.Do(req)
				if err != nil {
					t.Fatal(err)
				}
				resp.Body.Close()
				if got := s.Metrics()["ticketing_http_old_secret_requests_total"]; got != wantOld {
					t.Fatalf("after a request with %q (%s): %v with an old secret, want %v", secret, resp.Status, got, wantOld)
				}
			}

			oldJob := startHolder("one")
			reload("one\ntwo\n")
			callAndWantOldCount("one", 0)
			awaitListed("0 with an old secret")

			reload("two\none\n")
			startHolder("two")
			awaitListed(oldJob)
			callAndWantOldCount("two", 0)
			callAndWantOldCount("wrong", 0)
			callAndWantOldCount("one", 1)
			s.Logs(0, "an HTTP caller uses an old secret")

			reload("two\n")
			awaitListed("0 with an old secret")
		})
	}
}
