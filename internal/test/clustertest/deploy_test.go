package clustertest

import (
	"bufio"
	"fmt"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"testing"

	"ticketing.example/internal/test/need"
	"ticketing.example/internal/test/servertest"
)

const localScript = "../../../deploy/cluster/local.sh"

// The quick start as a user has it: one command starts three nodes, what it
// prints works as it is printed, a node that was killed comes back, and Ctrl-C
// ends them all.
func TestQuickStart(t *testing.T) {
	t.Parallel()
	need.Tool(t, "curl")
	dir := t.TempDir()
	here, err := os.Getwd()
	if err != nil {
		t.Fatal(err)
	}
	bin, err := filepath.Rel(here, servertest.Program(t)) // a path without spaces, wherever the project is
	if err != nil {
		t.Fatal(err)
	}
	env := append(os.Environ(), "MAX_CONNECTIONS=100", "BIN="+bin, "DIR="+dir, "HOST="+servertest.FreeNetwork()+".1")
	cmd := exec.Command(localScript)
	cmd.Env = env
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGTERM}
	out, err := cmd.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	errs := &servertest.Log{}
	cmd.Stderr = errs
	// In the background of a shell SIGINT is ignored, and the script could not trap it.
	signal.Notify(make(chan os.Signal, 1), syscall.SIGINT)
	err = cmd.Start()
	signal.Reset(syscall.SIGINT)
	if err != nil {
		t.Fatal(err)
	}
	defer func() {
		cmd.Process.Signal(syscall.SIGTERM)
		cmd.Wait()
		if t.Failed() {
			t.Log(errs)
		}
	}()
	in := bufio.NewScanner(out)
	var printed, commands []string
	for in.Scan() && !strings.HasPrefix(in.Text(), "Ctrl-C") {
		printed = append(printed, in.Text())
		if command, ok := strings.CutPrefix(in.Text(), "  "); ok {
			commands = append(commands, command)
		}
	}
	if len(commands) != 5 {
		t.Fatalf("it told of %d commands: %q\n%s", len(commands), printed, errs)
	}
	for i, want := range []string{" leads, term ", "token [1-9]", "leadership transferred", "granted", `"token":"[1-9]`} {
		for try := 1; ; try++ { // again, with another key, if the leader has changed meanwhile
			command := strings.NewReplacer("sleep 5", "true", " -- ", " --keep=1h -- ", "--duration=5s", "--ops=200 --warmup=0s", "hello", fmt.Sprint("hello", try)).Replace(commands[i])
			got, err := exec.Command("sh", "-c", command).CombinedOutput()
			if err == nil && regexp.MustCompile(want).Match(got) {
				break
			}
			if try == 3 {
				t.Fatalf("%s, third try: the error is %v, want none and output that matches %q; output:\n%s", command, err, want, got)
			}
		}
	}

	pid := regexp.MustCompile(`n2: process (\d+),`).FindStringSubmatch(strings.Join(printed, "\n"))
	if pid == nil {
		t.Fatalf("no process of n2: %q", printed)
	}
	if err := exec.Command("sh", "-c", "kill -9 "+pid[1]).Run(); err != nil {
		t.Fatal(err)
	}
	gone := func() bool { return exec.Command("sh", "-c", "kill -0 "+pid[1]).Run() != nil }
	if !servertest.Until(gone) { // the process keeps its ports until it exits
		t.Fatal("n2 lives after SIGKILL")
	}
	again := exec.Command(localScript, "n2")
	again.Env = env
	again.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	log := &servertest.Log{}
	again.Stderr = log
	if err := again.Start(); err != nil {
		t.Fatal(err)
	}
	if _, ok := log.Await(0, `msg="leader elected"`); !ok {
		t.Errorf("n2 is not back:\n%s", log)
	}
	again.Process.Signal(syscall.SIGTERM)
	if err := again.Wait(); err != nil {
		t.Errorf("n2: %v\n%s", err, log)
	}

	cmd.Process.Signal(syscall.SIGINT)
	last := ""
	for in.Scan() {
		last = in.Text()
	}
	if err := cmd.Wait(); err != nil || !strings.Contains(last, "all nodes have ended") {
		t.Errorf("%v, the last line is %q", err, last)
	}
}

// Such a cluster waits for an order to bootstrap, which the script must give. At the second start, the nodes refuse it.
func TestQuickStartBeyondLoopback(t *testing.T) {
	t.Parallel()
	need.Tool(t, "ip")
	if !servertest.Isolate(t) {
		return
	}
	need.Require(t, exec.Command("ip", "address", "add", "10.0.0.5/32", "dev", "lo").Run())
	env := append(os.Environ(), "MAX_CONNECTIONS=100", "ALLOW_INSECURE=true", "BIN="+servertest.Program(t), "DIR="+t.TempDir(), "HOST=10.0.0.5")
	for range 2 {
		cmd := exec.Command(localScript)
		cmd.Env = env
		script := servertest.StartJob(t, cmd)
		script.AwaitStdout(0, "Ctrl-C")
		script.Signal(syscall.SIGTERM)
		script.Exits(0)
	}
}

var (
	composeSetting = regexp.MustCompile(`^ +([A-Z_]+): (.+)$`)
	composeService = regexp.MustCompile(`^  (n\d):$`)
	composeVolume  = regexp.MustCompile(`^ +- \./(\S+):(/\S+):ro,z$`)
)

// The settings of each service in compose.yaml pass `serve --check`, with certificates that are made as that file says.
func TestCompose(t *testing.T) {
	t.Parallel()
	text, err := os.ReadFile("../../../deploy/cluster/compose.yaml")
	if err != nil {
		t.Fatal(err)
	}
	dir := t.TempDir()
	certsCommand := regexp.MustCompile(`ticketing (certs .*)\n`).FindStringSubmatch(string(text))
	if certsCommand == nil {
		t.Fatal("no ticketing certs in it")
	}
	servertest.Run(t, 0, append(strings.Fields(certsCommand[1]), "--dir="+filepath.Join(dir, "certs"))...)
	if err := os.WriteFile(filepath.Join(dir, "secrets"), []byte("secret\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	distribute := exec.Command("sh", "-ec", regexp.MustCompile(`for n in .*`).FindString(string(text)))
	distribute.Dir = dir
	if out, err := distribute.CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	shared, services := map[string]string{}, map[string]map[string]string{}
	files := map[string]map[string]string{} // maps a service, then a path in its container, to a local directory
	service := ""
	for line := range strings.Lines(string(text)) {
		line = strings.TrimSuffix(line, "\n")
		if m := composeService.FindStringSubmatch(line); m != nil {
			service = m[1]
			services[service], files[service] = map[string]string{}, map[string]string{}
		} else if m := composeSetting.FindStringSubmatch(line); m != nil && service == "" {
			shared[m[1]] = m[2]
		} else if m != nil {
			services[service][m[1]] = m[2]
		} else if m := composeVolume.FindStringSubmatch(line); m != nil {
			files[service][m[2]] = filepath.Join(dir, m[1])
		}
	}
	if len(services) != 3 || len(shared) < 8 {
		t.Fatalf("%d services with %d settings in common", len(services), len(shared))
	}
	for name, own := range services {
		cmd := exec.Command(servertest.Program(t), "serve", "--check")
		cmd.Env = servertest.Environ("MAX_CONNECTIONS=100")
		for _, settings := range []map[string]string{shared, own} {
			for key, value := range settings {
				if mounted, ok := files[name][filepath.Dir(value)]; ok { // a mounted file would miss its renewal
					value = filepath.Join(mounted, filepath.Base(value))
				} else if key == "CLUSTER_DATA_DIR" {
					value = "/proc/no-data" // a temporary directory may be on tmpfs or an overlay, which causes a warning
				}
				cmd.Env = append(cmd.Env, key+"="+value)
			}
		}
		out, err := cmd.CombinedOutput()
		if err != nil {
			t.Errorf("service %s: serve --check fails: %v\n%s", name, err, out)
		} else if want := "ok:"; !strings.HasPrefix(string(out), want) {
			t.Errorf("service %s: serve --check prints %q, want it to begin with %q", name, out, want)
		}
		if own["CLUSTER_NODE_ID"] != name {
			t.Errorf("%s has CLUSTER_NODE_ID=%s", name, own["CLUSTER_NODE_ID"])
		}
	}
}
