package node

import (
	"os"
	"os/exec"
	"strings"
	"syscall"
	"testing"

	"golang.org/x/sys/unix"

	"ticketing.example/internal/base/sys"
	"ticketing.example/internal/test/need"
	"ticketing.example/internal/test/servertest"
)

const volatileWarning = `level=WARN msg="this node can forget its locks`

func checkSettings(t *testing.T, settings []string) (log string) {
	t.Helper()
	cmd := servertest.Command(servertest.Program(t), settings...)
	cmd.Args = append(cmd.Args, "--check")
	_, log = servertest.StartJob(t, cmd).Exits(0)
	return log
}

// wantVolatile checks --check, the log, health and the metrics. An empty reason means that none of them may report it.
func wantVolatile(t *testing.T, reason string, settings ...string) {
	t.Helper()
	settings = append(settings, "ALLOW_INSECURE=true")
	checked := checkSettings(t, settings)
	s := start(t, servertest.Command(servertest.Program(t), settings...))
	health := servertest.Run(t, 0, "health", "--admin-addr="+s.Admin)
	s.AwaitMetric(`ticketing_health_findings{code="volatile"}`, 0)
	s.Signal(syscall.SIGTERM)
	s.Exits(0)
	for _, c := range []struct{ output, line string }{
		{checked, volatileWarning}, {s.Log.String(), volatileWarning}, {health, "note: this node can forget its locks"},
	} {
		if strings.Contains(c.output, c.line) != (reason != "") || !strings.Contains(c.output, reason) {
			t.Errorf("%v: want the reason %q:\n%s", settings, reason, c.output)
		}
	}
}

// mount returns a new file system. The test must be isolated.
func mount(t *testing.T, kind, options string) string {
	dir := t.TempDir()
	need.Require(t, unix.Mount(kind, dir, kind, 0, options))
	t.Cleanup(func() { unix.Unmount(dir, unix.MNT_DETACH) })
	return dir
}

// wantVolatileStateDir checks that a server for other hosts refuses a new directory, and only warns of one with state.
func wantVolatileStateDir(t *testing.T, reason, parent string) {
	t.Helper()
	const open = "LISTEN_ADDR=0.0.0.0:0"
	dir := "STATE_DIR=" + parent + "/new"
	wantRefusal(t, 2, servertest.Command(servertest.Program(t), open, dir, "ALLOW_INSECURE=true"), reason, "a volume", "STATE_DIR=/dev/null ")
	wantEmpty(t, parent)
	wantVolatile(t, "", dir)
	wantVolatile(t, "STATE_DIR "+reason, open, dir)
}

func TestVolatileNode(t *testing.T) {
	if !servertest.Isolate(t) {
		return
	}
	const open = "LISTEN_ADDR=0.0.0.0:0"
	wantVolatile(t, "")
	wantVolatile(t, "STATE_DIR is /dev/null or empty", open)
	wantVolatile(t, "STATE_DIR is /dev/null or empty", open, "STATE_DIR=/dev/null")
	wantVolatile(t, "STATE_DIR is /dev/null or empty", "HTTP_ADDR=0.0.0.0:0")
	wantVolatile(t, "STATE_DIR is /dev/null or empty", "V3_ADDR=0.0.0.0:0")

	memory, link := mount(t, "tmpfs", ""), t.TempDir()+"/link"
	if err := os.Symlink(memory, link); err != nil {
		t.Fatal(err)
	}
	wantVolatileStateDir(t, "is in memory", link)

	for _, name := range []string{"/lower", "/upper", "/work"} {
		if err := os.Mkdir(memory+name, 0o700); err != nil {
			t.Fatal(err)
		}
	}
	overlay := mount(t, "overlay", strings.ReplaceAll("lowerdir=@/lower,upperdir=@/upper,workdir=@/work", "@", memory))
	wantVolatileStateDir(t, "is on an overlay", overlay)

	member := []string{"LISTEN_ADDR=0.0.0.0:5225", "CLUSTER_ADVERTISE_CLIENT=127.0.0.1:5225", "AUTH_SECRET=s3cret",
		"CLUSTER_NODE_ID=n1", "CLUSTER_PEERS=n1=127.0.0.1:5290", "CLUSTER_DATA_DIR=" + overlay + "/member"}
	wantRefusal(t, 2, servertest.Command(servertest.Program(t), member...), "CLUSTER_DATA_DIR", "is on an overlay", "ALLOW_INSECURE")
	servertest.Start(t, append(member, "ALLOW_INSECURE=true")...).Kill()
	servertest.Start(t, member...).Kill() // it has data now

	// A member is judged by CLUSTER_DATA_DIR alone. /proc stands for a disk, which a test machine may lack.
	for _, c := range []struct {
		peer, listen, dir string
		warns             bool
	}{
		{"127.0.0.2", "", memory, false}, {"127.0.0.2", "127.0.0.2", memory, false}, {"127.0.0.2", "0.0.0.0", memory, true},
		{"10.0.0.2", "", memory, true}, {"10.0.0.2", "", "/proc", false},
	} {
		settings := []string{
			"LISTEN_ADDR=127.0.0.1:5225", "ALLOW_INSECURE=true", "CLUSTER_NODE_ID=n1",
			"CLUSTER_PEERS=n1=" + c.peer + ":5290", "CLUSTER_DATA_DIR=" + c.dir + "/member",
		}
		if c.listen != "" {
			settings = append(settings, "CLUSTER_LISTEN="+c.listen+":5290")
		}
		log := checkSettings(t, settings)
		for _, warning := range []string{volatileWarning, "CLUSTER_DATA_DIR is in memory"} {
			if got := strings.Contains(log, warning); got != c.warns {
				t.Errorf("with %q, the log contains %q: %v, want %v; the log is:\n%s", settings, warning, got, c.warns, log)
			}
		}
	}
}

// Some storage drivers give a container a directory of the host's disk, and a volume is another one of that disk.
func TestImageWithoutAVolume(t *testing.T) {
	if !servertest.Isolate(t) {
		return
	}
	root, volume := t.TempDir(), t.TempDir()
	if sys.FileSystemOf(root) != sys.OtherFS {
		need.Missing(t, "TMPDIR is not on a disk")
	}
	need.Require(t, exec.Command("install", "-m755", servertest.Program(t), root+"/ticketing").Run())
	for dir, source := range map[string]string{"/proc": "/proc", "/volume": volume} {
		need.Require(t, os.Mkdir(root+dir, 0o755))
		need.Require(t, unix.Mount(source, root+dir, "", unix.MS_BIND|unix.MS_REC, ""))
		t.Cleanup(func() { unix.Unmount(root+dir, unix.MNT_DETACH) })
	}
	serve := func(dir string) *exec.Cmd {
		cmd := servertest.Command("/ticketing", "LISTEN_ADDR=0.0.0.0:0", "ALLOW_INSECURE=true", "STATE_DIR="+dir)
		cmd.Dir, cmd.SysProcAttr = "/", &syscall.SysProcAttr{Chroot: root}
		return cmd
	}
	need.Require(t, os.WriteFile(root+"/.dockerenv", nil, 0o644))
	start(t, serve("/old")).stop() // as in a virtual machine

	need.Require(t, os.WriteFile(root+imageMark, nil, 0o644))
	wantRefusal(t, 2, serve("/data/new"), "not on a volume", "STATE_DIR=/dev/null")
	for _, dir := range []string{"/volume/new", "/old", "/dev/null"} {
		start(t, serve(dir)).stop()
	}
}
