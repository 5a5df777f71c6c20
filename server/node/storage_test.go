package node

import (
	"crypto/rand"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"ticketing.example/internal/test/need"
	"ticketing.example/internal/test/servertest"
	"ticketing.example/loop"
)

// plainServe returns `ticketing serve` without STATE_DIR, for a user with this home.
func plainServe(t *testing.T, home string, settings ...string) *exec.Cmd {
	cmd := servertest.Command(servertest.Program(t))
	cmd.Env = slices.DeleteFunc(cmd.Env, func(v string) bool { return v == "STATE_DIR=" || strings.HasPrefix(v, "XDG_STATE_HOME=") })
	cmd.Env = slices.Concat(cmd.Env, []string{"HOME=" + home, "RUNTIME_DIRECTORY=" + servertest.StateDir(t)}, settings)
	return cmd
}

// wantRefusal checks that both a start and --check fail with a message that has each of the texts.
func wantRefusal(t *testing.T, code int, cmd *exec.Cmd, texts ...string) {
	t.Helper()
	check := exec.Command(cmd.Path, "serve", "--check")
	check.Env, check.SysProcAttr = cmd.Env, cmd.SysProcAttr
	for _, cmd := range []*exec.Cmd{check, cmd} {
		message := servertest.Fails(t, code, cmd)
		for _, want := range texts {
			if !strings.Contains(message, want) {
				t.Errorf("%s says %q, want %q in it", cmd.Args[1:], message, want)
			}
		}
	}
}

func wantEmpty(t *testing.T, dir string) {
	t.Helper()
	if entries, err := os.ReadDir(dir); err != nil || len(entries) > 0 {
		t.Errorf("%s has %v (%v), want nothing", dir, entries, err)
	}
}

func (s *server) stop() {
	s.Signal(syscall.SIGTERM)
	s.Exits(0)
}

func TestPlainServerKeepsItsLocks(t *testing.T) {
	t.Parallel()
	home := servertest.StateDir(t)
	s := start(t, plainServe(t, home))
	token := mustKeep(t, s.client(), "nightly") // for an hour, which MAX_HOLD must allow
	_, port, _ := strings.Cut(s.Client, ":")
	dir := home + "/.local/state/ticketing/" + port
	for what, text := range map[string]string{"the log": s.Log.String(), "status": servertest.Run(t, 0, "status", "--admin-addr="+s.Admin)} {
		if !strings.Contains(text, dir) {
			t.Errorf("%s lacks the path %s:\n%s", what, dir, text)
		}
	}
	other := start(t, plainServe(t, home))
	other.wantLocks(nil, map[string]uint64{"nightly": token})
	s.stop()
	start(t, plainServe(t, home, "LISTEN_ADDR="+s.Client)).wantLocks(map[string]uint64{"nightly": token}, nil)
}

func TestDefaultStateDir(t *testing.T) {
	t.Parallel()
	for settings, want := range map[string]string{
		"XDG_STATE_HOME=@/xdg":                         "/xdg",
		"XDG_STATE_HOME=relative":                      "/.local/state",
		"XDG_STATE_HOME=@/xdg STATE_DIRECTORY=@/a:@/b": "/a",
		"STATE_DIR=":                                   "",
		"LISTEN_ADDR=127.0.0.1:0":                      "",
	} {
		home := servertest.StateDir(t)
		fields := strings.Fields(strings.ReplaceAll(settings, "@", home))
		check := plainServe(t, home, fields...)
		check.Args = append(check.Args, "--check")
		servertest.StartJob(t, check).Exits(0)
		wantEmpty(t, home)

		s := start(t, plainServe(t, home, fields...))
		_, port, _ := strings.Cut(s.Client, ":")
		if want == "" {
			wantEmpty(t, home)
		} else if _, err := os.Stat(home + want + "/ticketing/" + port + "/state"); err != nil {
			t.Errorf("with %s: %v", settings, err)
		}
	}
}

func TestMemberHasNoDefaultStateDir(t *testing.T) {
	t.Parallel()
	start(t, plainServe(t, "", "CLUSTER_NODE_ID=n1", "CLUSTER_PEERS=n1="+servertest.FreeAddr(), "CLUSTER_DATA_DIR="+servertest.DataDir(t)))
}

func TestNewClusterIsRefusedBesideTheDefaultStateDir(t *testing.T) {
	t.Parallel()
	home := servertest.StateDir(t)
	s := start(t, plainServe(t, home))
	mustKeep(t, s.client(), "nightly")
	s.stop()
	member := []string{"LISTEN_ADDR=" + s.Client, "CLUSTER_NODE_ID=n1", "CLUSTER_PEERS=n1=" + servertest.FreeAddr(), "CLUSTER_DATA_DIR=" + servertest.DataDir(t)}
	wantRefusal(t, 1, plainServe(t, home, append(member, "HTTP_ADDR=0.0.0.0:0", "ALLOW_INSECURE=true")...), "cluster import --state-dir="+home)
	behindProxy := append(slices.Clip(member), "CLUSTER_PEERS=n1=192.0.2.1:5290", "CLUSTER_LISTEN="+servertest.FreeAddr(), "ALLOW_INSECURE=true")
	wantRefusal(t, 1, plainServe(t, home, behindProxy...), "cluster import --state-dir="+home)
	wantRefusal(t, 1, plainServe(t, home, member...), "cluster import --state-dir="+home)
	start(t, plainServe(t, home, append(member, "STATE_DIR=")...)) // as make cluster does
}

func TestNewClusterIsRefusedIfTheDefaultStateDirCannotBeRead(t *testing.T) {
	t.Parallel()
	home := servertest.StateDir(t)
	if err := os.Symlink(".local", filepath.Join(home, ".local")); err != nil {
		t.Fatal(err)
	}
	wantRefusal(t, 1, plainServe(t, home, "LISTEN_ADDR="+servertest.FreeAddr(), "CLUSTER_NODE_ID=n1", "CLUSTER_PEERS=n1="+servertest.FreeAddr(),
		"CLUSTER_DATA_DIR="+servertest.DataDir(t)), home, "too many levels of symbolic links")
}

func TestUnusableDefaultStateDir(t *testing.T) {
	t.Parallel()
	wantRefusal(t, 2, plainServe(t, ""), "HOME", StateDirAdvice)
	wantRefusal(t, 1, plainServe(t, os.DevNull), "/dev/null/.local/state/ticketing/", StateDirAdvice)
}

func TestLowFirstTokenBelowAStoredCounterOf19Digits(t *testing.T) {
	t.Parallel()
	home, addr := servertest.StateDir(t), "LISTEN_ADDR="+servertest.FreeAddr()
	for range 2 {
		start(t, plainServe(t, home, addr, "FIRST_TOKEN=1")).stop()
	}
	start(t, plainServe(t, home, addr)).stop()
	start(t, plainServe(t, home, addr, "FIRST_TOKEN=1")).stop() // the step before a downgrade
	start(t, plainServe(t, home, addr, "FIRST_TOKEN=1800000000000000000")).stop()
	wantRefusal(t, 2, plainServe(t, home, addr, "FIRST_TOKEN=9007199254740991"), "FIRST_TOKEN", home+"/.local/state/ticketing/")
	start(t, plainServe(t, home, addr, "FIRST_TOKEN=9007199254740992")).stop()
}

func TestUnsetClock(t *testing.T) {
	t.Parallel()
	used := servertest.StateDir(t)
	start(t, servertest.Command(servertest.Program(t), "STATE_DIR="+used)).stop()
	set := time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC)
	unset := set.Add(-time.Second)
	for name, c := range map[string]struct {
		cfg     Config
		now     time.Time
		refused bool
	}{
		"no directory":     {Config{}, unset, true},
		"a new directory":  {Config{State: t.TempDir() + "/new"}, unset, true},
		"a set clock":      {Config{}, set, false},
		"a stored counter": {Config{State: used}, unset, false},
		"FIRST_TOKEN":      {Config{Server: loop.Config{FirstToken: 1}}, unset, false},
	} {
		if err := c.cfg.refuseUnsetClock(c.now); (err != nil) != c.refused {
			t.Errorf("%s: the error is %v, want one: %v", name, err, c.refused)
		}
	}
}

func TestTokensOfASingleNode(t *testing.T) {
	t.Parallel()
	const advice = "the tokens are ahead of the clock"
	run := func(settings ...string) (token uint64, isAhead bool) {
		s := start(t, servertest.Command(servertest.Program(t), settings...))
		ticket, err := s.client().Acquire(t.Context(), rand.Text(), 0)
		if err != nil {
			t.Fatal(err)
		}
		s.stop()
		return ticket.Token(), strings.Contains(s.Log.String(), advice)
	}
	dir, last := "STATE_DIR="+servertest.StateDir(t), uint64(0)
	for _, setting := range []string{"STATE_DIR=/dev/null", "STATE_DIR=/dev/null", dir, dir} {
		token, isAhead := run(setting)
		if token <= last || token > maxExactToken || isAhead {
			t.Errorf("%s: the token is %d, and logged as ahead: %v; want %d..2^53, and false", setting, token, isAhead, last+1)
		}
		last = token
	}
	last, _ = run(dir, "FIRST_TOKEN=1800000000000000000")
	if token, isAhead := run(dir); token <= last || !isAhead {
		t.Errorf("the token is %d, and logged as ahead: %v; want more than the stored %d, and true", token, isAhead, last)
	}
}

func TestVolumeThatAMemberHasLeft(t *testing.T) {
	t.Parallel()
	volume := servertest.DataDir(t)
	single := func(dir string) *exec.Cmd { return servertest.Command(servertest.Program(t), "STATE_DIR="+volume+dir) }
	start(t, single("/state")).stop() // it grants no key, so a cluster may follow it
	used := start(t, single("/used"))
	token := mustKeep(t, used.client(), "k")
	used.stop()
	for _, dir := range []string{"/node", "/used/node"} {
		servertest.Start(t, "CLUSTER_NODE_ID=n1", "CLUSTER_PEERS=n1="+servertest.FreeAddr(), "CLUSTER_DATA_DIR="+volume+dir).Kill()
	}
	wantRefusal(t, 1, single(""), volume+"/node has the data of a cluster's node")
	wantRefusal(t, 1, single("/state"), volume+"/node has the data of a cluster's node")
	need.Require(t, os.RemoveAll(volume+"/state"))
	wantRefusal(t, 1, single("/state"), volume+"/node has the data of a cluster's node")

	start(t, single("/next-door")).stop()
	start(t, single("/used")).wantLocks(map[string]uint64{"k": token}, nil)
}
