package recipes

import (
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"ticketing.example/internal/test/need"
	"ticketing.example/internal/test/servertest"
)

// This file has the rig that runs a recipe, and the checks of what it has done.

// kitchen is a directory in which a recipe is run.
type kitchen struct {
	*testing.T
	*recipe
	way, dir string
}

func newKitchen(t *testing.T, r *recipe, way string) *kitchen {
	dir, err := os.MkdirTemp("", "recipe-")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { // again if what was killed writes a last line meanwhile
		servertest.Until(func() bool { return os.RemoveAll(dir) == nil })
	})
	k := &kitchen{t, r, way, dir}
	for _, name := range []string{"report", "migrate", "scheduler", "call-partner", "transfer", "edit", "handle", "deploy", "train", "job"} {
		k.program(name, work)
	}
	k.program("check", "#!/bin/sh\n[ ! -e broken-$1 ] || { echo \"broken $1\" >> log; exit 1; }\n")
	k.program("start", "#!/bin/sh\necho started >> log\n")
	writeFile(t, k.dir+"/log", "")
	k.lasts("0.3")
	return k
}

func (k *kitchen) lasts(seconds string) { writeFile(k.T, k.dir+"/duration", seconds) }

func (k *kitchen) program(name, text string) {
	k.Helper()
	writeFile(k.T, filepath.Join(k.dir, name), text)
	if err := os.Chmod(filepath.Join(k.dir, name), 0o700); err != nil {
		k.Fatal(err)
	}
}

// command runs the recipe, or a block of it, in a process group of its own.
func (k *kitchen) command(block int) *exec.Cmd {
	cmd := exec.Command("sh", "-c", k.shell[block])
	if strings.Contains(k.shell[block], `"$0"`) { // the script must be a file
		k.program("script", k.shell[block])
		cmd = exec.Command("sh", "-c", "exec ./script")
	}
	if k.way == "go" {
		cmd = exec.Command(k.bin)
	}
	cmd.Dir, cmd.Env = k.dir, k.environ()
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	return cmd
}

// environ sets no grace time, so that a leader that stands still for some seconds keeps its lead.
// HOME has no settings for SQLite.
func (k *kitchen) environ() []string {
	return append(os.Environ(), "PATH="+k.dir+":"+os.Getenv("PATH"), "TICKETING_GRACE=0s", "HOME="+k.dir)
}

// together runs the recipe on so many hosts at once.
func (k *kitchen) together(hosts int) {
	var wg sync.WaitGroup
	for range hosts {
		wg.Go(func() {
			out, err := k.command(0).CombinedOutput()
			if err == nil {
				return
			}
			k.Logf("%s: %v\n%s", k.Name(), err, out)
			// If the server's answer comes 250 ms late, the end of the wait is indeterminate.
			if !strings.Contains(string(out), "timed out waiting for the lock") && !strings.Contains(string(out), "indeterminate") {
				k.Fail()
			}
		})
	}
	wg.Wait()
}

func (k *kitchen) log() string {
	text, err := os.ReadFile(k.dir + "/log")
	if err != nil {
		k.Fatal(err)
	}
	return string(text)
}

func (k *kitchen) count(line string) int { return strings.Count(k.log(), line) }

func (k *kitchen) wants(line string, n int) {
	k.Helper()
	if got := k.count(line); got != n {
		k.Errorf("%d times %q, want %d:\n%s", got, line, n, k.log())
	}
}

// atMost looks how much of the work on something was done at once.
func (k *kitchen) atMost(n int, of string) {
	k.Helper()
	now := 0
	for _, line := range strings.Split(k.log(), "\n") {
		switch line {
		case "begin " + of:
			now++
		case "end " + of:
			now--
		}
		if now > n {
			k.Errorf("more than %d at once:\n%s", n, k.log())
			return
		}
	}
}

// holdsOn starts the recipe, and returns when its work has begun. That lasts until the test ends.
func (k *kitchen) holdsOn() *exec.Cmd {
	k.lasts("600")
	cmd := k.command(0)
	if err := cmd.Start(); err != nil {
		k.Fatal(err)
	}
	k.Cleanup(func() { syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL); cmd.Wait() })
	if !servertest.Until(func() bool { return k.count("begin ") == 1 }) {
		k.Fatal("the work has not begun")
	}
	return cmd
}

// leads runs the recipe for one leader. A machine that stands still for most of a lease can lose the lead: then
// the recipe runs again.
func (k *kitchen) leads() {
	k.lasts("600")
	for try := 1; ; try++ {
		begun := time.Now().Round(0) // use the wall clock, which advances while the machine is suspended
		if k.leadsAlone() {
			return
		}
		if try == 3 || time.Since(begun) < 6*time.Second {
			k.Fatalf("more than one leader:\n%s", k.log())
		}
		writeFile(k.T, k.dir+"/log", "")
	}
}

// leadsAlone kills the leader, and waits until the other host leads. It returns false if the other
// host led before that.
func (k *kitchen) leadsAlone() bool {
	leading := func() int { return k.count("begin ") }
	var hosts []*exec.Cmd
	for range 2 {
		cmd := k.command(0)
		if err := cmd.Start(); err != nil {
			k.Fatal(err)
		}
		hosts = append(hosts, cmd)
		defer cmd.Wait()
		defer syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL)
		if !servertest.Until(func() bool { return leading() > 0 }) {
			k.Fatal("no leader")
		}
	}
	time.Sleep(2 * time.Second) // the second one must not lead
	if leading() > 1 {
		return false
	}
	syscall.Kill(-hosts[0].Process.Pid, syscall.SIGKILL)
	if !servertest.Until(func() bool { return leading() > 1 }) {
		k.Fatalf("no leader after the first has died:\n%s", k.log())
	}
	return true
}

// inUse edits a document that another user has open. The first editor ends when the file saved is
// there, or when a second one has begun: then the lock has failed.
func (k *kitchen) inUse() {
	k.program("edit", "#!/bin/sh\necho begin >> log\nuntil [ -e saved ] || [ \"$(grep -c begin log)\" -gt 1 ]; do sleep 0.1; done\n")
	save := func() { writeFile(k.T, k.dir+"/saved", "") }
	defer save()
	const says = "in use by another user"
	if k.way == "shell" {
		first := k.command(0)
		if err := first.Start(); err != nil {
			k.Fatal(err)
		}
		servertest.Until(func() bool { return k.count("begin") == 1 })
		out, err := k.command(0).CombinedOutput()
		wantSuccess(k, "the second editor", out, err, says)
		save()
		if err := first.Wait(); err != nil {
			k.Error(err)
		}
		return
	}
	site := k.command(0)
	if err := site.Start(); err != nil {
		k.Fatal(err)
	}
	defer site.Wait()
	defer site.Process.Kill()
	done := make(chan int, 1)
	go func() {
		code := 0
		servertest.Until(func() bool { code = postEdit(); return code != 0 })
		done <- code
	}()
	servertest.Until(func() bool { return k.count("begin") == 1 })
	if code := postEdit(); code != http.StatusConflict {
		k.Errorf("status %d", code)
	}
	save()
	if code := <-done; code != http.StatusOK {
		k.Errorf("of the first user: status %d", code)
	}
}

// bank withdraws money until a newer holder has written.
func (k *kitchen) bank() {
	need.Tool(k, "sqlite3")
	run := func(cmd *exec.Cmd) (string, error) {
		cmd.Dir, cmd.Env = k.dir, k.environ()
		out, err := cmd.Output()
		if failed, ok := errors.AsType[*exec.ExitError](err); ok {
			err = fmt.Errorf("%w: %s", err, failed.Stderr)
		}
		return string(out), err
	}
	if out, err := run(exec.Command("sh", "-c", k.shell[0])); err != nil {
		k.Fatalf("%v: %s", err, out)
	}
	balance := func() string {
		out, _ := run(exec.Command("sqlite3", "bank.db", "SELECT balance FROM account"))
		return out
	}
	if out, err := run(k.command(1)); err != nil || out != "1\n" || balance() != "90\n" {
		k.Errorf("%v: %q; balance %s", err, out, balance())
	}
	if out, err := run(exec.Command("sqlite3", "bank.db", "UPDATE account SET fence = 9000000000000000000")); err != nil {
		k.Fatalf("%v: %s", err, out)
	}
	if out, err := run(k.command(1)); err != nil || out != "0\n" || balance() != "90\n" {
		k.Errorf("an old token: %v: %q; balance %s", err, out, balance())
	}
}

// script looks that the key is held during the work and free afterwards, and that the script fails
// if it is interrupted or has lost the key.
func (k *kitchen) script(block int) {
	writeFile(k.T, k.dir+"/log", "")
	const probe = "ticketing acquire deployment --wait=0s; echo \"held: $?\" >> log\n"
	for i, c := range []struct {
		then  string
		codes []int
	}{
		{"", []int{0, 12}}, // 12: see servertest.Release
		{"kill $PPID", []int{1, 12}},
		{"kill -PIPE $PPID", []int{1, 12}}, // as when the script writes to a head that has exited
		{`ticketing release deployment "$token"`, []int{12}},
	} {
		k.program("deploy", "#!/bin/sh\n"+probe+c.then+"\nexit 0\n")
		cmd := k.command(block)
		cmd.Env = append(cmd.Env, "token=") // exports the script's variable to the work
		out, err := cmd.CombinedOutput()
		if !slices.Contains(c.codes, cmd.ProcessState.ExitCode()) || k.count("held: 10\n") != i+1 {
			k.Errorf("block %d, %q: %v: %s\n%s", block, c.then, err, out, k.log())
		}
		token, err := exec.Command("ticketing", "acquire", "deployment", "--wait=0s").Output()
		if err != nil {
			k.Fatalf("block %d, %q: the key is left locked: %v", block, c.then, err)
		}
		servertest.Release(k.T, nil, nil, "deployment", string(token))
	}
}

// locksItself checks that the script's work runs once, under the lock, with the script's arguments and exit code.
func (k *kitchen) locksItself(block int) {
	k.program("self-locking", k.shell[block])
	k.program("deploy", `#!/bin/sh
ticketing acquire deployment --wait=0s
echo "held: $?, arguments: $# $1" >> log
exit 7
`)
	for _, caller := range []string{"", "ticketing lock outer -- "} {
		writeFile(k.T, k.dir+"/log", "")
		cmd := exec.Command("sh", "-c", caller+"./self-locking 'a b' --wait")
		cmd.Dir, cmd.Env = k.dir, k.environ()
		out, _ := cmd.CombinedOutput()
		if code := cmd.ProcessState.ExitCode(); code != 7 {
			k.Errorf("under %q, the exit code is %d, want 7: %s", caller, code, out)
		}
		if got, want := k.log(), "held: 10, arguments: 2 a b\n"; got != want {
			k.Errorf("under %q, the work wrote %q, want %q", caller, got, want)
		}
	}
}

// locksForAnHour checks that the script's work begins under a kept key, with most of an hour left.
func (k *kitchen) locksForAnHour(block int) {
	k.program("deploy", "#!/bin/sh\nticketing inspect deployment --json > log\n")
	out, runErr := k.command(block).CombinedOutput()
	var state struct {
		Kept       bool  `json:"kept"`
		LeftMillis int64 `json:"left_ms"`
	}
	if err := json.Unmarshal([]byte(k.log()), &state); err != nil {
		k.Fatalf("%v in %q; the script: %v: %s", err, k.log(), runErr, out)
	}
	left := time.Duration(state.LeftMillis) * time.Millisecond
	if !state.Kept || left < 50*time.Minute || left > 61*time.Minute {
		k.Errorf("want a key that is kept for about an hour: %s", k.log())
	}
}

// skipsAHeldKey adds -E 0 to the script's lock, which then succeeds without a token if another run of the
// script has the key.
func (k *kitchen) skipsAHeldKey(block int) {
	token, err := exec.Command("ticketing", "lock", "deployment", "--keep=1h", "--", "printenv", "TICKETING_TOKEN").Output()
	if err != nil {
		k.Fatal(err)
	}
	defer servertest.Release(k.T, nil, nil, "deployment", string(token))
	writeFile(k.T, k.dir+"/log", "")
	k.program("deploy", "#!/bin/sh\necho begin >> log\n")
	cmd := exec.Command("sh", "-c", strings.Replace(k.shell[block], " -- ", " --wait=0s -E 0 -- ", 1))
	cmd.Dir, cmd.Env = k.dir, k.environ()
	if out, err := cmd.CombinedOutput(); err != nil {
		k.Errorf("with -E 0: %v: %s", err, out)
	}
	k.wants("begin", 0)
}

func writeFile(t *testing.T, path, text string) {
	t.Helper()
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
}
