package clustertest

import (
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"ticketing.example/internal/test/servertest"
)

func TestViewsShowTheUser(t *testing.T) {
	t.Parallel()
	dir, httpAddr := t.TempDir(), servertest.FreeAddr()
	secret, file := mustWriteFileIn(t, dir, "billing.secret", "billing\n"), filepath.Join(dir, "history")
	s := servertest.Start(t, "ACCESS_FILE="+mustWriteFileIn(t, dir, "access.toml", billingAccessFile), "AUTH_SECRET=all", "HTTP_ADDR="+httpAddr, "HISTORY_LOG="+file)
	acquire := func(secret, key string) {
		t.Helper()
		req, _ := http.NewRequest("POST", "http://"+httpAddr+"/v1/acquire", strings.NewReader(`{"key": "`+key+`", "lease_seconds": 250, "name": "job (user payroll)"}`))
		req.Header.Set("Authorization", "Bearer "+secret)
		req.Header.Set("Content-Type", "application/json")
		resp, err := http.DefaultClient.Do(req)
		if err != nil || resp.StatusCode != http.StatusOK {
			t.Fatal(resp, err)
		}
		resp.Body.Close()
	}
	acquire("billing", "billing/a")
	acquire("all", "billing/b")
	awaitCommandOutput(t, s, "keys --sort=age", `USER +HOLDER .*\nbilling/a .* billing  job \(user payroll\) via HTTP.*\nbilling/b .* - +job`)
	awaitCommandOutput(t, s, "keys billing/a", `\nuser: billing\n`)
	awaitCommandOutput(t, s, "keys billing/a --json", `"user": "billing"`)
	awaitCommandOutput(t, s, "history billing/a", `USER +CLIENT\n.* holding +exclusive +billing +job`)

	// Over TCP too, the server names the user of a waiter, and of a holder that has disconnected.
	servertest.Run(t, 0, "acquire", "billing/tcp", "--lease=250s", "--addr="+s.Client, "--secret-file="+secret)
	waiter := exec.Command(servertest.Program(t), "acquire", "billing/tcp", "--wait=250s", "--lease=250s", "--addr="+s.Client, "--secret-file="+secret)
	waiter.Env = servertest.Environ()
	servertest.StartJob(t, waiter)
	awaitCommandOutput(t, s, "keys billing/tcp", `(?s)\nuser: billing\n.*\n1 +billing `)

	// The command has exited before its timeout is recorded.
	servertest.Run(t, 10, "acquire", "billing/a", "--wait=1s", "--name=late", "--addr="+s.Client, "--secret-file="+secret)
	awaitCommandOutput(t, s, "keys free --prefix=billing/a --yes", `USER +HOLDER +TOKEN\n.* billing +job`)
	awaitCommandOutput(t, s, "history billing/a", `freed +exclusive +billing +job .*\n.* timeout +exclusive +billing +late\n`)
	if !servertest.Until(func() bool {
		lines, _ := os.ReadFile(file)
		return strings.Contains(string(lines), `"name":"job (user payroll)","user":"billing","ended":"freed"`)
	}) {
		t.Error("HISTORY_LOG lacks the user")
	}
}
