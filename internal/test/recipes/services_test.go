package recipes

import (
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"strings"
	"syscall"
	"testing"

	"ticketing.example/internal/test/manual"
	"ticketing.example/internal/test/need"
	"ticketing.example/internal/test/servertest"
)

// pythonWork is a service's request or task. It lasts while the file busy exists.
const pythonWork = `import os, time
def work():
    with open("log", "a", buffering=1) as log:
        print("begin", file=log)
        while os.path.exists("busy"):
            time.sleep(0.05)
        print("end", file=log)
`

// startService runs a line of the manual without a terminal, as a supervisor does.
func (k *kitchen) startService(s *servertest.Server, line string, environ ...string) *servertest.Job {
	linkPython(k.T, k.dir)
	writeFile(k.T, k.dir+"/busy", "")
	cmd := exec.Command("sh", "-c", "PATH=$PWD/env/bin:$PATH; exec "+line)
	cmd.Dir, cmd.Env = k.dir, servertest.ClientCommand(s, environ).Env
	cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true}
	return servertest.StartJob(k.T, cmd)
}

func TestGunicornReloadsUnderLock(t *testing.T) {
	t.Parallel()
	k, s, addr := newKitchen(t, nil, "shell"), servertest.Start(t, "MAX_HOLD=1h"), servertest.FreeAddr()
	writeFile(t, k.dir+"/app.py", pythonWork+`
with open("version", "rb") as file:
    version = file.read()
def app(environ, start_response):
    work()
    start_response("200 OK", [])
    return [version]
`)
	writeFile(t, k.dir+"/version", "old")
	service := k.startService(s, manual.Blocks(t, "guide/lock-command.md", "Reloading a service", "sh")[0],
		"GUNICORN_CMD_ARGS=--graceful-timeout=600 --timeout=600 --no-control-socket --bind="+addr)
	get := func() string {
		response, err := (&http.Client{Timeout: servertest.Timeout}).Get("http://" + addr)
		if err != nil {
			return err.Error()
		}
		defer response.Body.Close()
		body, _ := io.ReadAll(response.Body) // a body that breaks off is no version
		return string(body)
	}
	service.AwaitStderr("Listening at")
	running := make(chan string, 1)
	go func() { running <- get() }()
	k.await("begin", 1)

	writeFile(t, k.dir+"/version", "new")
	service.Signal(syscall.SIGHUP)
	service.AwaitStderr("Hang up")
	need.Require(t, os.Remove(k.dir+"/busy"))
	if got := <-running; got != "old" {
		t.Errorf("the request that ran during the reload has got %q, want \"old\"", got)
	}
	got := "old"
	servertest.Until(func() bool { got = get(); return got != "old" })
	if got != "new" {
		t.Errorf("a later request has got %q, want \"new\"", got)
	}
	if !s.Holds("web") {
		t.Error("the key is free after the reload, want it locked")
	}
	service.Signal(syscall.SIGTERM)
	service.Exits(0)
}

func TestCeleryFinishesItsTaskOnlyUnderTini(t *testing.T) {
	t.Parallel()
	need.Tool(t, "tini")
	need.Tool(t, "redis-server")
	line := manual.Blocks(t, "guide/lock-command.md", "A service whose workers must finish", "sh")[0]
	for name, c := range map[string]struct {
		line     string
		finished int
	}{"as printed": {line, 1}, "without tini": {strings.Replace(line, "tini -s -- ", "", 1), 0}} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			k, s, broker := newKitchen(t, nil, "shell"), servertest.Start(t, "MAX_HOLD=1h"), servertest.FreeAddr()
			host, port, _ := strings.Cut(broker, ":")
			redis := exec.Command("redis-server", "--bind", host, "--port", port, "--save", "", "--dir", k.dir)
			servertest.StartJob(t, redis).AwaitStdout(0, "Ready to accept")
			writeFile(t, k.dir+"/tasks.py", pythonWork+fmt.Sprintf(`
from celery import Celery, signals
app = Celery("tasks", broker="redis://%s")
app.conf.worker_concurrency = 1
task = app.task(work)
@signals.worker_ready.connect
def send(**_):
    task.delay()
`, broker))
			service := k.startService(s, c.line)
			k.await("begin", 1)
			service.Signal(syscall.SIGTERM)
			service.AwaitStdout(0, "Warm shutdown")
			if c.finished > 0 && !s.Holds("imports") {
				t.Error("the key is free while the task runs, want it locked")
			}
			need.Require(t, os.Remove(k.dir+"/busy"))
			service.Exits(0)
			k.wants("end", c.finished)
			if s.Holds("imports") {
				t.Error("the key is locked after the stop, want it free")
			}
		})
	}
}
