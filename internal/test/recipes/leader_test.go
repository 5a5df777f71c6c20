package recipes

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"ticketing.example/internal/test/manual"
	"ticketing.example/internal/test/need"
	"ticketing.example/internal/test/servertest"
)

// stepScript is a leader's work in every language. It fails while the file down exists, and cannot be stopped
// while the file busy does.
const stepScript = `#!/bin/sh
trap '' TERM
if [ -e down ]; then echo failed >>log; exit 1; fi
echo begin >>log
while sleep 0.1; [ -e busy ]; do :; done
echo end >>log
`

// forkingWork hangs if a forked child survives SIGTERM. It does nothing unless the file forks exists.
const forkingWork = `import multiprocessing, os, time
def fork_and_terminate():
    if os.path.exists("forks"):
        with multiprocessing.get_context("fork").Pool(1) as pool:
            pool.apply_async(time.sleep, [600])
            time.sleep(0.1)
`

// Each of these defines the step of a recipe, which runs stepScript.
const (
	goStep = `package main
import ("context"; "os/exec"; "ticketing.example/client")
func step(context.Context, *client.Ticket) error { return exec.Command("./scheduler").Run() }
`
	typescriptStep = `import { execFile } from "node:child_process";
import { promisify } from "node:util";
const step = () => promisify(execFile)("./scheduler");
`
	javaStep = `class Scheduler {
  static void step(example.ticketing.Ticket ticket) throws java.io.IOException {
    if (new ProcessBuilder("./scheduler").start().onExit().join().exitValue() != 0) {
      throw new java.io.IOException("the database is down");
    }
  }
}
`
	asyncioStep = forkingWork + `import asyncio
async def step(ticket):
    fork_and_terminate()
    process = await asyncio.create_subprocess_exec("./scheduler")
    try:
        assert await process.wait() == 0
    finally:
        await process.wait()
`
	threadsStep = forkingWork + `import subprocess
def step(ticket):
    fork_and_terminate()
    subprocess.run("./scheduler", check=True)
`
)

// candidate is a recipe for leader election, as a project.
type candidate struct {
	tool                string
	files               map[string]string
	install, build, run string
	moreWorkers         int // candidates in each run, beyond the first
}

func candidates(t *testing.T) map[string]candidate {
	recipe := func(title, language string) string {
		return manual.Blocks(t, "guide/leader-election.md", title, language)[0]
	}
	asyncio, threads := asyncioStep+recipe("Python with asyncio", "python"), threadsStep+recipe("Python with threads", "python")
	gunicornFiles := map[string]string{"myapp.py": threadsStep, "gunicorn.conf.py": recipe("gunicorn", "python")}
	const gunicorn = "env/bin/gunicorn --bind=127.0.0.1:0 --workers=2 --graceful-timeout=600 --timeout=600 --no-control-socket "
	return map[string]candidate{
		"shell": {
			tool: "sh", files: map[string]string{"candidate.sh": section(t, "recipes.md", "Leader election", "sh")},
			run: "sh candidate.sh",
		},
		"Go": {
			tool: "go", files: map[string]string{"main.go": recipe("Go", "go"), "step.go": goStep},
			install: pageTests["Go"].install, build: "go build -trimpath -buildvcs=false -o candidate", run: "./candidate",
		},
		"TypeScript": {
			tool: "npm", files: map[string]string{"candidate.mjs": typescriptStep + recipe("TypeScript", "js")},
			install: pageTests["TypeScript"].install,
			build:   `cp -r "$CLONE/clients/typescript/src" . && ` + schedulers["node-cron"].build,
			run:     "node candidate.mjs",
		},
		"Java": {
			tool: "javac", files: map[string]string{"Main.java": recipe("Java", "java") + javaStep},
			build: `javac -J-XX:TieredStopAtLevel=1 -encoding UTF-8 -d . -sourcepath "$CLONE/clients/java/client/src/main/java" Main.java`,
			run:   "java -XX:TieredStopAtLevel=1 -cp . Main",
		},
		"asyncio": {tool: "python3", files: map[string]string{"candidate.py": asyncio}, run: "python3 candidate.py"},
		"threads": {tool: "python3", files: map[string]string{"candidate.py": threads}, run: "python3 candidate.py"},
		"FastAPI": {
			tool: "python3", files: map[string]string{"web.py": asyncioStep + recipe("FastAPI", "python")},
			run: "env/bin/uvicorn --host=127.0.0.1 --port=0 --workers=2 --timeout-worker-healthcheck=600 web:app", moreWorkers: 1,
		},
		"gunicorn": {tool: "python3", files: gunicornFiles, run: gunicorn + "wsgiref.simple_server:demo_app", moreWorkers: 1},
		"gunicorn with uvicorn": {
			tool: "python3", files: gunicornFiles, moreWorkers: 1,
			run: gunicorn + "--worker-class=uvicorn.workers.UvicornWorker 'starlette.applications:Starlette()'",
		},
	}
}

// setUp builds the project, and returns a function that starts a candidate for the server at addr.
func (c candidate) setUp(k *kitchen, addr string) (start func() *servertest.Job) {
	need.Tool(k.T, c.tool)
	if strings.HasPrefix(c.run, "env/") {
		linkPython(k.T, k.dir)
	}
	clone, err := filepath.Abs("../../..")
	if err != nil {
		k.Fatal(err)
	}
	k.program("scheduler", stepScript)
	for name, text := range c.files {
		writeFile(k.T, filepath.Join(k.dir, name), text)
	}
	shell := func(script string) *exec.Cmd {
		cmd := exec.Command("sh", "-c", script)
		cmd.Dir, cmd.SysProcAttr = k.dir, &syscall.SysProcAttr{Setpgid: true}
		cmd.Env = append(os.Environ(), "CLONE="+clone, "TICKETING_ADDR="+addr, "PYTHONPATH="+clone+"/clients/python/src")
		return cmd
	}
	if out, err := shell(c.install).CombinedOutput(); err != nil {
		need.Missing(k.T, "cannot install the tools: %v: %s", err, out)
	}
	if out, err := shell(c.build).CombinedOutput(); err != nil {
		k.Fatalf("%v\n%s", err, out)
	}
	return func() *servertest.Job {
		job := servertest.StartJob(k.T, shell("exec "+c.run))
		k.Cleanup(func() { syscall.Kill(-job.Cmd.Process.Pid, syscall.SIGKILL) })
		return job
	}
}

// await waits until the log has the line so often.
func (k *kitchen) await(line string, count int) {
	k.Helper()
	if !servertest.Until(func() bool { return k.count(line) >= count }) {
		k.Fatalf("want %q %d times:\n%s", line, count, k.log())
	}
}

// Each recipe outlives a refusal by the server and failing work. On SIGTERM, a standby exits, and a leader keeps
// its key until the work has stopped and then releases it.
func TestLeaderElection(t *testing.T) {
	t.Parallel()
	for name, c := range candidates(t) {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			k := newKitchen(t, nil, name)
			if name != "FastAPI" { // its recipe leaves the signals to uvicorn
				writeFile(t, k.dir+"/forks", "")
			}
			writeFile(t, k.dir+"/down", "")
			writeFile(t, k.dir+"/busy", "")
			s := servertest.Start(t, "MAX_HOLD=1h", "AUTH_SECRET=unknown")
			start := c.setUp(k, s.Client)
			leader := start()
			leader.AwaitStderr("campaigning again")
			leader.AwaitStderr("secret")
			s.Kill()
			s = servertest.Start(t, "MAX_HOLD=1h", "LISTEN_ADDR="+s.Client)
			k.await("failed", 3) // more often than there are workers
			os.Remove(k.dir + "/down")
			k.await("begin", 1)

			standby := start()
			s.AwaitMetric("ticketing_waiters", float64(1+2*c.moreWorkers))
			standby.Signal(syscall.SIGTERM)
			standby.AwaitExit()
			if log := standby.Err.String(); strings.Contains(log, "campaigning again") || strings.Contains(log, "has failed") {
				t.Errorf("a standby reports its shutdown as an error:\n%s", log)
			}

			leader.Signal(syscall.SIGTERM)
			s.AwaitMetric("ticketing_waiters", 0)
			time.Sleep(2 * time.Second) // longer than closing a client waits for work
			if !s.Holds("scheduler") || k.count("begin") != 1 {
				t.Errorf("the running work does not have the key to itself:\n%s", k.log())
			}
			os.Remove(k.dir + "/busy")
			leader.AwaitExit()
			if s.Holds("scheduler") {
				t.Error("the leader has exited without releasing its key")
			}
		})
	}
}

// In a reload, the old worker finishes its step and releases the key. Only then does a new worker lead.
func TestGunicornReloadsUvicornsWorkers(t *testing.T) {
	t.Parallel()
	const name = "gunicorn with uvicorn"
	k, s := newKitchen(t, nil, name), servertest.Start(t, "MAX_HOLD=1h")
	writeFile(t, k.dir+"/busy", "")
	master := candidates(t)[name].setUp(k, s.Client)()
	awaitLines := func(text string, count int) {
		t.Helper()
		if !servertest.Until(func() bool { return strings.Count(master.Err.String(), text) >= count }) {
			t.Fatalf("want %q %d times", text, count)
		}
	}
	k.await("begin", 1)
	awaitLines("Application startup complete", 2)
	master.Signal(syscall.SIGHUP)
	awaitLines("Finished server process", 2)
	awaitLines("still waits for its work", 1)
	k.wants("begin", 1)
	os.Remove(k.dir + "/busy")
	k.await("begin", 2)
	if history := servertest.Run(t, 0, "history", "scheduler", "--admin-addr="+s.Admin); strings.Contains(history, "expired") {
		t.Errorf("the key was not released:\n%s", history)
	}
}

// The terminal and systemd signal a step's children too. They are those of Python's default start method.
func TestAStepWithAProcessPoolIsStopped(t *testing.T) {
	t.Parallel()
	const reports = pythonWork + "def render(report): work()\ndef pending_reports(): return [1]\n"
	printed := reports + manual.Blocks(t, "guide/leader-election.md", "multiprocessing", "python")[0]
	const initializer = "initializer=signal.signal, initargs=(signal.SIGINT, signal.SIG_IGN)"
	for name, c := range map[string]struct {
		program  string
		signal   syscall.Signal
		finished int
	}{
		"Ctrl-C":                         {printed, syscall.SIGINT, 1},
		"Ctrl-C without the initializer": {strings.Replace(printed, initializer, "", 1), syscall.SIGINT, 0},
		"SIGTERM to all":                 {printed, syscall.SIGTERM, 0},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			k, s := newKitchen(t, nil, name), servertest.Start(t, "MAX_HOLD=1h")
			writeFile(t, k.dir+"/busy", "")
			project := candidate{tool: "python3", files: map[string]string{"candidate.py": c.program}, run: "python3 candidate.py"}
			leader := project.setUp(k, s.Client)()
			k.await("begin", 1)
			need.Require(t, syscall.Kill(-leader.Cmd.Process.Pid, c.signal))
			if c.finished > 0 {
				leader.AwaitStderr("still waits for its work")
				need.Require(t, os.Remove(k.dir+"/busy"))
			}
			leader.Exits(0)
			k.wants("end", c.finished)
			if s.Holds("scheduler") {
				t.Error("the leader has exited without releasing its key")
			}
		})
	}
}
