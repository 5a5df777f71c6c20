package recipes

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"ticketing.example/internal/test/need"
	"ticketing.example/internal/test/servertest"
)

// scheduler is an example of docs/guide/schedulers.md. Its harness in testdata includes the example, runs three
// schedulers 300 ms apart, and prints for each tick how often the job ran. In Celery's last tick, the worker is killed.
type scheduler struct {
	language, harness string
	tools             []string
	client            string    // the source to copy, below clients
	faster            [2]string // replaces the example's period or keep time
	install, build    string
	run               string
	unfinishedRuns    float64 // the harness fails or kills these; no other may raise an alarm
}

var schedulers = map[string]scheduler{
	"gocron": {
		language: "go", harness: "gocron.go", faster: [2]string{"30 * time.Second", "keep"},
		install: `go mod init program.example && go get github.com/go-co-op/gocron/v2@v2.23.2`,
		build: `go mod edit -require=ticketing.example@v0.0.0 -replace=ticketing.example="$CLONE" &&
			go build -mod=mod -trimpath -buildvcs=false -o program`,
		run: "./program",
	},
	"node-cron": {
		language: "js", harness: "cron.mjs", faster: [2]string{"0 3 * * *", "* * * * * *"},
		tools: []string{"npm"}, client: "typescript/src",
		install: `npm install --prefix . --prefer-offline --ignore-scripts --no-audit --no-fund node-cron@4.7.0 typescript@7.1.2`,
		build: `node_modules/.bin/tsc --noCheck --target es2025 --module esnext --rewriteRelativeImportExtensions \
			--outDir node_modules/ticketing-client/dist src/*.ts &&
			cp "$CLONE/clients/typescript/package.json" node_modules/ticketing-client`,
		run: "node cron.mjs",
	},
	"Celery": {
		language: "python", harness: "tasks.py", faster: [2]string{"wait=45, keep=120", "**terms(wait=45, keep=120)"},
		tools: []string{"python3", "redis-server"}, client: "python/src",
		run: "PYTHONPATH=src env/bin/python tasks.py", unfinishedRuns: 2,
	},
}

func TestTenTicksGiveTenRuns(t *testing.T) {
	t.Parallel()
	for name, s := range schedulers {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			for _, tool := range s.tools {
				need.Tool(t, tool)
			}
			server := servertest.Start(t, "MAX_HOLD=1h", "KEY_GROUPS=gocron/,cron/,celery/")
			shell := s.prepare(t, server.Client)
			if out, err := shell(s.install).CombinedOutput(); err != nil {
				need.Missing(t, "cannot install %s: %v: %s", name, err, out)
			}
			if out, err := shell(s.build).CombinedOutput(); err != nil {
				t.Fatalf("%v\n%s", err, out)
			}
			cmd := shell(s.run)
			cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
			job := servertest.StartJob(t, cmd)
			defer syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL) // the harness and its children
			for ticks := 1; ticks <= 10; ticks++ {
				for range 3 { // a framework starts slowly on a loaded machine
					servertest.Until(func() bool { return strings.Count(job.Out.String(), "\n") >= ticks })
				}
				if !strings.HasPrefix(job.Out.String(), strings.Repeat("1\n", ticks)) {
					t.Fatalf("tick %d did not give one run", ticks)
				}
			}
			if got := server.Metrics().Sum("ticketing_group_unfinished_total"); got != s.unfinishedRuns {
				t.Errorf("%v runs are unfinished, want %v", got, s.unfinishedRuns)
			}
		})
	}
}

func TestQueuedJob(t *testing.T) {
	t.Parallel()
	need.Tool(t, "redis-server")
	s := servertest.Start(t, "MAX_HOLD=24h")
	// The worker outlives pytest, so it must not inherit the pipe that is read here.
	cmd := schedulers["Celery"].prepare(t, s.Client)("PYTHONPATH=src env/bin/python -m pytest --capture=fd test_queued_job.py")
	const work = "        import_account(account)\n"
	const variant = "        if allows_one_more(account):\n            allow_next(account, token)\n"
	adapted := strings.NewReplacer("keep=3600", "keep=keep", "wait=3600", "wait=3600, lease=10", work, variant+work)
	writeHarness(t, cmd.Dir, "test_queued_job.py", adapted.Replace(section(t, "schedulers.md", "From a request to a queued job", "python")))
	writeFile(t, cmd.Dir+"/web.py", readTestdata(t, "web.py"))
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	out, err := cmd.CombinedOutput()
	if cmd.Process != nil {
		syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL)
	}
	wantSuccess(t, "pytest test_queued_job.py", out, err, " 13 passed")
}

// prepare writes the program into a new directory, and returns a shell for it.
func (s scheduler) prepare(t *testing.T, addr string) func(script string) *exec.Cmd {
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	dir := t.TempDir()
	if s.language == "python" {
		linkPython(t, dir)
	}
	clone, err := filepath.Abs("../../..")
	must(err)
	page, err := os.ReadFile(filepath.Join(clone, "docs/guide/schedulers.md"))
	must(err)
	harness, err := os.ReadFile(filepath.Join("testdata", s.harness))
	must(err)
	example := strings.Replace(blocks(string(page), s.language)[0], s.faster[0], s.faster[1], 1)
	program := strings.Replace(string(harness), "EXAMPLE", "\n"+example, 1)
	writeFile(t, filepath.Join(dir, s.harness), strings.ReplaceAll(program, "127.0.0.1:5225", addr))
	if s.client != "" {
		must(os.CopyFS(filepath.Join(dir, "src"), os.DirFS(filepath.Join(clone, "clients", s.client))))
	}
	return func(script string) *exec.Cmd {
		cmd := exec.Command("sh", "-c", script)
		cmd.Dir, cmd.Env = dir, append(os.Environ(), "CLONE="+clone, "TICKETING_ADDR="+addr, "BROKER="+servertest.FreeAddr())
		return cmd
	}
}
