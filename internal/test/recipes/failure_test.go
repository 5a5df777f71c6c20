package recipes

import (
	"net/http"
	"os/exec"
	"strings"
	"syscall"

	"ticketing.example/internal/test/manual"
	"ticketing.example/internal/test/servertest"
)

// withoutOwnWork are the recipes that have no result of the user's work to report.
var withoutOwnWork = []string{"Leader election", "A database transaction"}

// reportsFailedWork lets the work time out on a second key. The recipe must not take that for
// its own timeout, which means that another host does the work.
func (k *kitchen) reportsFailedWork() {
	token, err := exec.Command("ticketing", "acquire", "second", "--lease=250s").Output()
	if err != nil {
		k.Fatal(err)
	}
	defer servertest.Release(k.T, nil, nil, "second", string(token))
	writeFile(k.T, k.dir+"/second-key", "")
	k.lasts("0")
	job := servertest.StartJob(k, k.command(0))
	if k.way == "go" && strings.Contains(k.recipe.program, "http.") {
		status := 0
		servertest.Until(func() bool { status = postEdit(); return status != 0 })
		if status != http.StatusInternalServerError {
			k.Errorf("failed work: status %d", status)
		}
		job.Cmd.Process.Kill()
	}
	<-job.Ended
	if code := job.Cmd.ProcessState.ExitCode(); code == 0 || k.count("end ") != 1 {
		k.Errorf("failed work: exit code %d\n%s", code, k.log())
	}
}

// limitsFailingCalls starts eight callers whose work fails. The failed call of reportsFailedWork has used one of the
// five permits, so four callers work and four must wait.
func (k *kitchen) limitsFailingCalls() {
	k.program("call-partner", "#!/bin/sh\necho begin >> log\nexit 1\n")
	for range 8 {
		cmd := k.command(0)
		servertest.StartJob(k, cmd)
		defer syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL)
	}
	const full = "...\nholders 5\nwaiters 4\n...\n"
	var permits []byte
	servertest.Until(func() bool {
		permits, _ = exec.Command("ticketing", "inspect", "partner-rate").CombinedOutput()
		calls := k.count("begin")
		return calls > 4 || calls == 4 && manual.Matches(full, string(permits))
	})
	manual.Compare(k, full, string(permits))
	k.wants("begin", 4)
}

// postEdit returns the status of a request to the Go recipe's site, or 0 if that does not answer.
func postEdit() int {
	r, err := http.Post("http://127.0.0.1:8080/document/7", "text/plain", strings.NewReader("text"))
	if err != nil {
		return 0
	}
	r.Body.Close()
	return r.StatusCode
}
