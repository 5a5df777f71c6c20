package recipes

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"testing"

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
	for _, pkg := range []string{"errors", "net/http", "os", "strconv", "time"} {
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
