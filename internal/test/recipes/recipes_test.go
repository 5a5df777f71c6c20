package recipes

import (
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"ticketing.example/internal/test/need"
	"ticketing.example/internal/test/servertest"
)

// TestMain has PATH lead to the program.
func TestMain(m *testing.M) {
	need.SlowPackage()
	servertest.RestoreSignals()
	servertest.AddToPath()
	servertest.SetParallelism(5)
	m.Run()
	os.RemoveAll(pythonEnv)
}

// recipe is a section of docs/guide/recipes.md with its blocks as they are printed.
type recipe struct {
	shell   []string
	program string // Go source; empty means none
	bin     string // path of the built program
}

// work is what the recipes run under a lock: it writes down when it begins and ends.
const work = `#!/bin/sh
echo "begin $*" >> log
sleep "$(cat duration)"
echo "end $*" >> log
[ ! -e second-key ] || ticketing lock second --wait=0s -- true
`

// goWork is the work of the Go recipes. It runs the same scripts, and returns the client's own
// error if one of them times out on the second key.
const goWork = `
var locks *client.Client

func script(name string) func(context.Context, ...string) error {
	return func(ctx context.Context, args ...string) error {
		cmd := exec.CommandContext(ctx, name, args...)
		err := cmd.Run()
		if cmd.ProcessState.ExitCode() == 10 {
			_, err = locks.Acquire(ctx, "second", 0, client.Wait(0))
		}
		return err
	}
}

var report, migrate, handle = script("./report"), script("./migrate"), script("./handle")
var callPartner, transfer, edit = script("./call-partner"), script("./transfer"), script("./edit")
var train, check, job = script("./train"), script("./check"), script("./job")
`

// Each recipe does what it says when it is run exactly as it is printed, against the
// server that the page starts.
func TestRecipesInShell(t *testing.T) { testRecipes(t, "shell") }
func TestRecipesInGo(t *testing.T)    { testRecipes(t, "go") }

func testRecipes(t *testing.T, way string) {
	t.Parallel()
	page, err := os.ReadFile("../../../docs/guide/recipes.md") // first, or the go command would not know of it
	if err != nil {
		t.Fatal(err)
	}
	if !servertest.Isolate(t) { // the page has the usual ports
		return
	}
	sections := strings.Split(string(page), "\n## ")
	recipes := map[string]*recipe{}
	for _, section := range sections[1:] {
		title, _, _ := strings.Cut(section, "\n")
		recipes[title] = &recipe{shell: blocks(section, "sh")}
		if programs := blocks(section, "go"); len(programs) == 1 {
			recipes[title].program = wholeProgram(programs[0])
		}
	}
	if way == "go" {
		buildRecipes(t, recipes)
	}
	server := blocks(sections[0], "sh")[0]
	t.Run("server down", func(t *testing.T) { outage(t, recipes, way) })
	t.Run("secret missing", func(t *testing.T) {
		servertest.StartJob(t, exec.Command("ticketing", "serve", "--auth-secret=hush", "--max-connections=100")).AwaitStdout(0, "client 127.0.0.1:5225\n")
		outage(t, recipes, way)
	})

	for title, check := range map[string]func(t *testing.T, k *kitchen){
		"Cron on several hosts": func(t *testing.T, k *kitchen) {
			k.together(2)
			k.wants("begin ", 1)
			k.skipsQuietly(string(page))
		},
		"A migration during a deployment": func(t *testing.T, k *kitchen) {
			k.together(3)
			k.wants("begin ", 3)
			k.atMost(1, "")
		},
		"Find the leader": func(t *testing.T, k *kitchen) {
			k.holdsOn()
			out, err := k.command(1).CombinedOutput()
			wantSuccess(t, "the look-up of the leader", out, err, "10.0.0.7:8080")
		},
		"Free a dead holder's lock quickly": func(t *testing.T, k *kitchen) {
			syscall.Kill(-k.holdsOn().Process.Pid, syscall.SIGSTOP)     // the holder releases nothing, like a dead host
			servertest.Run(t, 0, "acquire", "thumbnails", "--wait=26s") // less than any default lease
		},
		"Leader election": func(t *testing.T, k *kitchen) { k.leads() },
		"Semaphore": func(t *testing.T, k *kitchen) {
			k.together(12)
			k.wants("begin ", 12)
			k.atMost(5, "")
		},
		"One of several resources": func(t *testing.T, k *kitchen) {
			k.program("train", "#!/bin/sh\ngpu=gpu-${1:-$CUDA_VISIBLE_DEVICES}\nmkdir $gpu || exit\necho \"begin $gpu\" >> log\nsleep 0.2\nrmdir $gpu\n")
			k.together(12)
			if got := len(regexp.MustCompile("(?m)^begin gpu-[0-3]$").FindAllString(k.log(), -1)); got != 12 {
				t.Errorf("%d jobs have had a GPU of their own, want 12:\n%s", got, k.log())
			}
			if way == "shell" {
				k.program("train", "#!/bin/sh\ntrap 'exit 7' TERM\necho training >> log\nwhile :; do sleep 0.1; done\n")
				stopped := servertest.StartJob(t, exec.Command("sh", "-c", "cd "+k.dir+" && exec "+k.shell[0]))
				k.await("training", 1)
				stopped.Signal(syscall.SIGTERM)
				stopped.Exits(7) // without exec, the code is that of the shell
			}
		},
		"A broken item in a pool": func(t *testing.T, k *kitchen) { k.passesABrokenItem() },
		"Rate limit":              func(t *testing.T, k *kitchen) { k.limitsFailingCalls() },
		"Read-write lock": func(t *testing.T, k *kitchen) {
			k.program("report", "#!/bin/sh\necho begin >> log\nuntil [ $(grep -c begin log) = 3 ]; do sleep 0.1; done\n"+
				"ticketing lock catalog --wait=0s -- true\necho \"writer: $?\" >> log\n")
			k.together(3)
			k.wants("writer: 10", 3)
		},
		"Two accounts at once": func(t *testing.T, k *kitchen) {
			k.together(4)
			k.wants("begin ", 4)
			k.atMost(1, "")
		},
		"Try-lock": func(t *testing.T, k *kitchen) { k.inUse() },
		"One worker for each customer": func(t *testing.T, k *kitchen) {
			k.together(3)
			for _, customer := range []string{"alice", "bob", "carol"} {
				if k.count("begin "+customer) == 0 {
					t.Errorf("%s was left out", customer)
				}
				k.atMost(1, customer)
			}
		},
		"A database transaction": func(t *testing.T, k *kitchen) { k.bank() },
		"A lock in a script": func(t *testing.T, k *kitchen) {
			const selfLocking, withAcquire, withKeep = 0, 1, 2
			k.locksItself(selfLocking)
			k.script(withAcquire)
			k.script(withKeep)
			k.locksForAnHour(withKeep)
			k.skipsAHeldKey(withKeep)
		},
	} {
		r, ok := recipes[title]
		if !ok {
			t.Errorf("docs/guide/recipes.md has no recipe %q", title)
			continue
		}
		delete(recipes, title)
		if way == "go" && r.program == "" {
			continue
		}
		t.Run(title, func(t *testing.T) {
			cmd := exec.Command("sh", "-c", server)
			cmd.Env = append(os.Environ(), "MAX_CONNECTIONS=100") // for a machine that permits few files
			cmd.Env = append(cmd.Env, "XDG_STATE_HOME="+servertest.StateDir(t), "RUNTIME_DIRECTORY="+servertest.StateDir(t))
			cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
			serving := servertest.StartJob(t, cmd)
			defer syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL)
			serving.AwaitStdout(0, "client 127.0.0.1:5225\n")
			if !slices.Contains(withoutOwnWork, title) {
				newKitchen(t, r, way).reportsFailedWork()
			}
			check(t, newKitchen(t, r, way))
		})
	}
	for title := range recipes {
		if title != followTitle && !slices.ContainsFunc(pageTests["Python"].blocks, func(b block) bool { return b.section == title }) {
			t.Errorf("no test for the recipe %q", title)
		}
	}
}

// wantSuccess checks the results of a command's CombinedOutput: it has exited 0, and has printed the wanted text.
func wantSuccess(t testing.TB, command string, output []byte, err error, wantText string) {
	t.Helper()
	if err != nil {
		t.Errorf("%s failed with %q, want exit code 0; its output is:\n%s", command, err, output)
		return
	}
	if !strings.Contains(string(output), wantText) {
		t.Errorf("output of %s lacks the wanted text %q; it is:\n%s", command, wantText, output)
	}
}

func blocks(section, language string) (all []string) {
	for _, block := range regexp.MustCompile("(?s)```"+language+"\n(.*?)```").FindAllStringSubmatch(section, -1) {
		all = append(all, block[1])
	}
	return all
}

// wholeProgram wraps a Go recipe, which is the body of a function, in a main package.
func wholeProgram(body string) string {
	imports := ""
	for _, pkg := range []string{"errors", "net/http", "strconv", "time"} {
		if regexp.MustCompile(`\b` + filepath.Base(pkg) + `\.[A-Z]`).MatchString(body) {
			imports += fmt.Sprintf("import %q\n", pkg)
		}
	}
	return `package main

import "context"
import "log"
import "os/exec"
import "ticketing.example/client"
` + imports + goWork + `
func main() {
	var err error
	locks, err = client.New(client.Config{Addrs: []string{"127.0.0.1:5225"}})
	if err != nil {
		log.Fatal(err)
	}
	err = run(context.Background(), locks)
	locks.Close()
	if err != nil {
		log.Fatal(err)
	}
}

func run(ctx context.Context, locks *client.Client) error {
` + body + "}\n"
}

// buildRecipes builds the programs in a module of their own, as a user has it.
func buildRecipes(t *testing.T, recipes map[string]*recipe) {
	dir := t.TempDir()
	clone, err := filepath.Abs("../../..")
	if err != nil {
		t.Fatal(err)
	}
	for title, r := range recipes {
		if r.program == "" {
			continue
		}
		name := strings.ToLower(strings.NewReplacer(" ", "-", "'", "").Replace(title))
		if err := os.Mkdir(filepath.Join(dir, name), 0o700); err != nil {
			t.Fatal(err)
		}
		writeFile(t, filepath.Join(dir, name, "main.go"), r.program)
		r.bin = filepath.Join(dir, "bin", name)
	}
	build := exec.Command("sh", "-c", "go mod init program.example && "+
		"go mod edit -require=ticketing.example@v0.0.0 -replace=ticketing.example=\"$CLONE\" && go build -buildvcs=false -o bin/ ./...")
	build.Dir, build.Env = dir, append(os.Environ(), "CLONE="+clone, "GOPROXY=off", "GOFLAGS=-trimpath")
	if out, err := build.CombinedOutput(); err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
}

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
