package node

import (
	"errors"
	"fmt"
	"log/slog"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"ticketing.example/internal/base/inflight"
	"ticketing.example/internal/statedir"
	"ticketing.example/internal/test/need"
	"ticketing.example/internal/test/servertest"
)

func (s *server) hang(paths ...string) (end func()) {
	s.t.Helper()
	end, err := s.HangFiles(paths...)
	need.Require(s.t, err)
	s.t.Cleanup(end)
	return end
}

func (s *server) status() string {
	s.t.Helper()
	return servertest.Run(s.t, 0, "status", "--admin-addr="+s.Admin)
}

func (s *server) awaitStatus(text string, present bool) {
	s.t.Helper()
	if !servertest.Until(func() bool { return strings.Contains(s.status(), text) == present }) {
		s.t.Fatalf("%q in the status should be %v:\n%s", text, present, s.status())
	}
}

// startWithFiles starts a server with every file that a reload reads, and returns their paths by name.
func startWithFiles(t *testing.T) (*server, map[string]string) {
	dir, own := t.TempDir(), servertest.NewCA(t).Issue("server")
	files := map[string]string{"certificate": own.CertFile, "key": own.KeyFile}
	for name, text := range map[string]string{
		"secret": "first\n", "team": "a-secret-of-some-length\n", "token": "token\n",
		"access": "[users.billing]\nsecret_file = \"team\"\nprefixes = [\"billing/\"]\n",
	} {
		files[name] = filepath.Join(dir, name)
		writeFile(t, files[name], text)
	}
	return start(t, command(t, []string{
		"AUTH_SECRET_FILE=" + files["secret"], "ACCESS_FILE=" + files["access"], "ADMIN_TOKEN_FILE=" + files["token"],
		"TLS_CERT_FILE=" + own.CertFile, "TLS_KEY_FILE=" + own.KeyFile,
	})), files
}

func TestStopDuringAHungReload(t *testing.T) {
	need.Slow(t)
	t.Parallel()
	for _, name := range []string{"access", "team", "certificate"} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s, files := startWithFiles(t)
			end := s.hang(files[name])
			s.Signal(syscall.SIGHUP)
			time.Sleep(time.Second)
			s.Signal(syscall.SIGTERM)
			s.Logs(0, "msg=ended")
			s.Logs(0, "file="+files[name])
			end()
			s.Exits(0)
		})
	}
}

// A hung certificate must not keep a leaked secret valid.
func TestReloadsBesideAHungFile(t *testing.T) {
	need.Slow(t)
	t.Parallel()
	s, files := startWithFiles(t)
	end := s.hang(files["key"])
	reload := []string{"reload", "--admin-addr=" + s.Admin, "--admin-token-file=" + files["token"]}
	hung := "reading " + files["key"] + " has hung for"
	if out := servertest.Run(t, 13, reload...); !strings.Contains(out, hung) {
		t.Errorf("the reload does not name the file: %s", out)
	}
	s.awaitStatus(hung, true)
	s.Logs(0, "file="+files["key"])

	const reloads = 30
	at, threads := 0, s.Threads()
	for range reloads {
		s.Signal(syscall.SIGHUP)
		at = s.Logs(at, "secrets reloaded")
	}
	writeFile(t, files["secret"], "first\nsecond\nthird\n")
	s.Signal(syscall.SIGHUP)
	s.Logs(at, `secrets reloaded" secrets=4`)
	if now := s.Threads(); now > threads+reloads/3 {
		t.Errorf("%d threads became %d", threads, now)
	}

	end()
	s.Logs(0, "certificates reloaded")
	s.Logs(0, "a file responds again")
	s.awaitStatus(files["key"], false)
	servertest.Run(t, 0, reload...)
}

// A request waits for a slow file, although the status reports that file, and gets the result of its reload.
func TestReloadRequestWaitsForASlowFile(t *testing.T) {
	need.Slow(t)
	t.Parallel()
	for secret, code := range map[string]int{"second\n": 0, "": 1} {
		t.Run(fmt.Sprint("exit ", code), func(t *testing.T) {
			t.Parallel()
			s, files := startWithFiles(t)
			writeFile(t, files["secret"], secret)
			end := s.hang(files["secret"])
			job := servertest.StartJob(t, exec.Command(servertest.Program(t), "reload", "--admin-addr="+s.Admin, "--admin-token-file="+files["token"]))
			s.AwaitMetric("ticketing_reload_failed", 1)
			end()
			if _, out := job.Exits(code); strings.Contains(out, "has hung") {
				t.Error(out)
			}
			if status := s.status(); strings.Contains(status, "has hung") || strings.Contains(status, "reload failed") != (code != 0) {
				t.Error(status)
			}
		})
	}
}

func TestADueCertificateWarnsAlthoughItsFileHangs(t *testing.T) {
	need.Slow(t)
	t.Parallel()
	servertest.Program(t) // a build can outlast the certificate
	// The certificate becomes due after the first check, and expires at the second.
	now := time.Now()
	own := servertest.NewCA(t).IssueFor("short", now, now.Add(5*time.Second), servertest.Host)
	s := start(t, command(t, nil, "--tls-cert-file="+own.CertFile, "--tls-key-file="+own.KeyFile))
	s.hang(own.CertFile)
	s.awaitStatus("the server certificate expired", true)
	s.awaitStatus("reading "+own.CertFile+" has hung for", true)
}

func TestHungStateDirPostponesTheDrain(t *testing.T) {
	need.Slow(t)
	t.Parallel()
	dir := servertest.StateDir(t)
	s := start(t, command(t, nil, "--state-dir="+dir))
	addr := "--addr=" + s.Client
	servertest.Run(t, 0, "acquire", "before", "--lease=250s", addr)
	end, err := s.SlowDisk(servertest.Hang)
	need.Require(t, err)
	defer end()
	s.Signal(syscall.SIGTERM)
	s.Logs(0, "draining")
	time.Sleep(100 * time.Millisecond)
	servertest.Run(t, 0, "acquire", "meanwhile", "--lease=250s", "--wait=5s", addr)
	s.Logs(s.Logs(0, "file="+dir), "postpones its drain")
	end()
	if log := s.Exits(0); !strings.Contains(log, `saved for the next start" locks=2`) {
		t.Errorf("not both locks were saved:\n%s", log)
	}
}

// The disk answers syncs, but one write hangs: it goes to a pipe that no process reads.
func TestHungUpdatePostponesTheDrain(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	s := start(t, command(t, nil, "--state-dir="+dir))
	if err := syscall.Mkfifo(dir+"/state.new", 0o600); err != nil {
		t.Fatal(err)
	}
	s.dial().Acquire(0, 1, "needs-a-write")
	s.Logs(0, "requests that need STATE_DIR")
	s.Signal(syscall.SIGTERM)
	s.Logs(0, "postpones its drain")
	s.dial().refused()
	if code, body := s.Get("/readyz"); code != 200 {
		t.Errorf("/readyz of a node that serves on: %d %s", code, body)
	}
}

// After a second signal a write may be in flight, so only the exit of the process may unlock STATE_DIR.
// The test is not parallel, because a process that another test starts shares the lock until its exec.
func TestStateDirIsUnlockedUnlessTheStopIsAborted(t *testing.T) {
	for _, result := range []error{nil, errors.New("a failed start"), errSecondSignal} {
		dir := t.TempDir()
		state, err := statedir.Open(dir)
		if err != nil {
			t.Fatal(err)
		}
		defer state.Close()
		n := &node{log: slog.New(slog.DiscardHandler), state: state}
		if got := n.releaseDisk(result); !errors.Is(got, result) {
			t.Errorf("%v became %v", result, got)
		}
		next, err := statedir.Open(dir)
		if err == nil {
			next.Close()
		}
		if locked := err != nil; locked != errors.Is(result, errSecondSignal) {
			t.Errorf("after the result %v, the next server gets the error %v", result, err)
		}
	}
}

// The disk stops after the drain has begun: the state cannot be written to a pipe that no process reads.
func TestHungSaveIsLogged(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	s := start(t, command(t, nil, "--state-dir="+dir))
	if err := syscall.Mkfifo(dir+"/state.new", 0o600); err != nil {
		t.Fatal(err)
	}
	s.Signal(syscall.SIGTERM)
	s.Logs(s.Logs(0, "file="+dir), "cannot exit")
	if c, err := net.Dial("tcp", s.Client); err == nil {
		c.Close()
		t.Error("the client port is open during the save")
	}
	failsToStart(t, command(t, nil, "--state-dir="+dir), 1)
}

func TestSignalsDuringAHungStart(t *testing.T) {
	t.Parallel()
	dir, admin := t.TempDir(), servertest.FreeAddr()
	if err := syscall.Mkfifo(dir+"/state.new", 0o600); err != nil {
		t.Fatal(err)
	}
	job := servertest.StartJob(t, command(t, nil, "--state-dir="+dir, "--admin-addr="+admin))
	job.AwaitStderr("file=" + dir)
	job.Signal(syscall.SIGTERM)
	job.AwaitStderr("stops once it has started")
	time.Sleep(repeatedSignalWindow)
	job.Signal(syscall.SIGTERM)
	if _, log := job.Exits(1); !strings.Contains(log, "second signal") {
		t.Error(log)
	}
}

func TestHungHistoryLog(t *testing.T) {
	t.Parallel()
	file := filepath.Join(t.TempDir(), "history")
	s := start(t, command(t, nil, "--history-log="+file))
	_ = os.Remove(file) // it may not exist yet
	if err := syscall.Mkfifo(file, 0o600); err != nil {
		t.Fatal(err)
	}
	servertest.Run(t, 0, "acquire", "expires", "--lease=1s", "--addr="+s.Client)
	s.Logs(0, "file="+file)
	s.awaitStatus(file+" has hung for", true)
	s.Signal(syscall.SIGTERM)
	s.Exits(0)
}

func TestAFileRespondsOnlyWhenNoAccessHangs(t *testing.T) {
	t.Parallel()
	log := &servertest.Log{}
	n := &node{log: slog.New(slog.NewTextHandler(log, nil))}
	hung := func(effect string) inflight.Waiting {
		return inflight.Waiting{Access: inflight.Access{Path: "dir", Effect: effect}}
	}
	var logged map[inflight.Access]time.Time
	for i, step := range []struct {
		hung             []inflight.Waiting
		warned, responds int // lines so far
	}{
		{[]inflight.Waiting{hung("a")}, 1, 0},
		{[]inflight.Waiting{hung("b")}, 2, 0},
		{[]inflight.Waiting{hung("b"), hung("c")}, 3, 0},
		{nil, 3, 1},
		{nil, 3, 1},
	} {
		logged = n.logHungFiles(step.hung, logged)
		if text := log.String(); strings.Count(text, "slow or hangs") != step.warned || strings.Count(text, "responds again") != step.responds {
			t.Fatalf("after step %d:\n%s", i, text)
		}
	}
}

func TestFullNotifySocket(t *testing.T) {
	t.Parallel()
	addr := &net.UnixAddr{Name: filepath.Join(servertest.SocketDir(t), "notify"), Net: "unixgram"}
	unread, err := net.ListenUnixgram(addr.Net, addr)
	if err != nil {
		t.Fatal(err)
	}
	defer unread.Close()
	for sent := 1; sent > 0; { // each sender also has a limit of its own
		filler, err := net.DialUnix(addr.Net, nil, addr)
		if err != nil {
			t.Fatal(err)
		}
		defer filler.Close()
		_ = filler.SetWriteDeadline(time.Now().Add(200 * time.Millisecond))
		for sent = -1; err == nil; sent++ {
			_, err = filler.Write([]byte("x"))
		}
	}
	s := start(t, command(t, []string{"NOTIFY_SOCKET=" + addr.Name}))
	s.Signal(syscall.SIGHUP)
	s.Logs(0, "reload: neither")
	s.Signal(syscall.SIGTERM)
	s.Exits(0)
}
