package node

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"ticketing.example/client"
	"ticketing.example/internal/test/need"
	"ticketing.example/internal/test/servertest"
)

// crashRig runs one server after another on a state directory, with several loops.
type crashRig struct {
	*server
	dir, runtimeDir string
}

func newCrashRig(t *testing.T) *crashRig {
	runtimeDir, err := os.MkdirTemp("/dev/shm", "ticketing-test-")
	need.Require(t, err)
	t.Cleanup(func() { os.RemoveAll(runtimeDir) })
	r := &crashRig{server: &server{t: t}, dir: servertest.StateDir(t), runtimeDir: runtimeDir}
	r.start()
	return r
}

func (r *crashRig) start(settings ...string) { r.startProgram(servertest.Program(r.t), settings...) }

func (r *crashRig) startProgram(program string, settings ...string) {
	all := append([]string{"STATE_DIR=" + r.dir, "RUNTIME_DIRECTORY=" + r.runtimeDir, "LOOPS=4"}, settings...)
	r.server = start(r.t, servertest.Command(program, all...))
}

func (r *crashRig) acquire(key string, options ...client.Option) *client.Ticket {
	r.t.Helper()
	ticket, err := r.client().Acquire(r.t.Context(), key, 0, append([]client.Option{client.Lease(100 * time.Second)}, options...)...)
	if err != nil {
		r.t.Fatal(err)
	}
	return ticket
}

func (r *crashRig) release(ticket *client.Ticket) {
	r.t.Helper()
	if err := ticket.Release(r.t.Context()); err != nil {
		r.t.Fatal(err)
	}
}

// useAndRelease takes and releases keys of every shard, with each kind of hold. It returns the last token.
func (r *crashRig) useAndRelease() (token uint64) {
	for i := range 8 {
		r.release(r.acquire(fmt.Sprint("pool", i), client.Limit(2)))
		ticket := r.acquire(fmt.Sprint("key", i))
		r.release(ticket)
		token = ticket.Token()
	}
	return token
}

// pages returns the paths of the idle pages.
func (r *crashRig) pages() []string {
	paths, _ := filepath.Glob(r.runtimeDir + "/*")
	return paths
}

// awaitIdle waits until the page has no busy flag. That follows a start, a pause or an expiry after a moment.
func (r *crashRig) awaitIdle() {
	r.t.Helper()
	var page []byte
	isIdle := func() bool {
		page, _ = os.ReadFile(r.pages()[0])
		for slot := 64; slot < len(page); slot += 64 {
			if page[slot]|page[slot+3] == 0 {
				return false
			}
		}
		return true
	}
	if !servertest.Until(isIdle) {
		r.t.Fatalf("the page is %x, want every flag idle", page)
	}
}

// wantPause checks whether the present server has started with a pause.
func (r *crashRig) wantPause(want bool) {
	r.t.Helper()
	_, status := r.Get("/status")
	if got := strings.Contains(status, "paused_until"); got != want {
		r.t.Errorf("the server pauses: %v, want %v", got, want)
	}
}

func (r *crashRig) crashAndWantPause(want bool, settings ...string) {
	r.t.Helper()
	r.Kill()
	r.start(settings...)
	r.wantPause(want)
}

func TestNoPauseAfterACrashIfNoKeyWasHeld(t *testing.T) {
	t.Parallel()
	r := newCrashRig(t)
	for _, loops := range []string{"LOOPS=1", "LOOPS=7", "LOOPS=2"} {
		before := r.useAndRelease()
		r.awaitIdle()
		r.crashAndWantPause(false, loops)
		if after := r.useAndRelease(); after <= before {
			t.Errorf("the token after the crash is %d, want more than %d", after, before)
		}
	}
	if pages := r.pages(); len(pages) != 1 {
		t.Errorf("the pages are %q, want only that of the running server", pages)
	}
	r.stop()
	if pages := r.pages(); len(pages) != 0 {
		t.Errorf("after a planned stop, the pages are %q, want none", pages)
	}
}

func TestPauseAfterACrashIfAKeyMayBeHeld(t *testing.T) {
	t.Parallel()
	for name, before := range map[string]func(r *crashRig){
		"a lock":      func(r *crashRig) { r.acquire("k") },
		"a semaphore": func(r *crashRig) { r.acquire("k", client.Limit(2)); r.release(r.acquire("k", client.Limit(2))) },
		"a kept key":  func(r *crashRig) { mustKeep(r.t, r.client(), "k") },
		"a set": func(r *crashRig) {
			if _, err := r.client().AcquireSet(r.t.Context(), []string{"a", "b", "c", "d"}, 0); err != nil {
				r.t.Fatal(err)
			}
		},
		"a lock from before a planned restart": func(r *crashRig) { r.acquire("k"); r.stop(); r.start() },
		"a lock from before the last crash":    func(r *crashRig) { r.acquire("k"); r.crashAndWantPause(true) },
		"a lock from before a crash and a planned restart": func(r *crashRig) {
			r.acquire("k")
			r.crashAndWantPause(true)
			r.stop()
			r.start()
		},
		"a lock of a run with another runtime directory": func(r *crashRig) {
			id, err := os.ReadFile(r.dir + "/run")
			r.crashAndWantPause(true, "RUNTIME_DIRECTORY=/proc")
			servertest.Run(r.t, 0, "resume", "--admin-addr="+r.Admin)
			r.acquire("k")
			if err != nil || os.WriteFile(r.dir+"/run", id, 0o600) != nil { // as a release without pages leaves it
				r.t.Fatal("the run's ID cannot be restored")
			}
		},
		"a page that others can write": func(r *crashRig) { need.Require(r.t, os.Chmod(r.pages()[0], 0o620)) },
		"a page of another user":       func(r *crashRig) { need.Require(r.t, os.Chown(r.pages()[0], os.Geteuid()+1, -1)) },
		"a page that is lost":          func(r *crashRig) { need.Require(r.t, os.Remove(r.pages()[0])) },
		"a page that is cut short":     func(r *crashRig) { r.Kill(); need.Require(r.t, os.Truncate(r.pages()[0], 64)) },
		"a copy of the directory": func(r *crashRig) {
			original := r.dir
			r.dir = servertest.StateDir(r.t)
			need.Require(r.t, exec.Command("cp", "-aT", original, r.dir).Run())
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			r := newCrashRig(t)
			r.useAndRelease()
			r.awaitIdle()
			before(r)
			r.crashAndWantPause(true)
		})
	}
}

func TestNoSecondPauseOnceAllLeasesAreOver(t *testing.T) {
	t.Parallel()
	for name, before := range map[string]func(r *crashRig){
		"the lease expires": func(*crashRig) {},
		"the pause ends":    func(r *crashRig) { r.Kill(); r.start() },
		"the pause is cancelled": func(r *crashRig) {
			r.acquire("long")
			r.crashAndWantPause(true)
			servertest.Run(r.t, 0, "resume", "--admin-addr="+r.Admin)
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			r := newCrashRig(t)
			r.acquire("k", client.Lease(2*time.Second))
			before(r)
			r.awaitIdle()
			r.crashAndWantPause(false)
		})
	}
}

func TestPauseIfTheLastReleaseHasRunInBetween(t *testing.T) {
	need.Slow(t)
	t.Parallel()
	r := newCrashRig(t)
	r.useAndRelease()
	r.awaitIdle()
	r.Kill()
	r.startProgram(servertest.ReleasedProgram(t, servertest.LastRelease))
	servertest.Run(t, 0, "resume", "--admin-addr="+r.Admin)
	r.acquire("k")
	r.crashAndWantPause(true)
}

func TestServerRunsWithoutAPage(t *testing.T) {
	if !servertest.Isolate(t) {
		return
	}
	full := mount(t, "tmpfs", "size=4k")
	need.Require(t, os.WriteFile(full+"/filler", make([]byte, unix.Getpagesize()), 0o600))
	for _, runtimeDir := range []string{full, mount(t, "ramfs", "")} {
		r := &crashRig{server: &server{t: t}, dir: servertest.StateDir(t), runtimeDir: runtimeDir}
		r.start()
		r.useAndRelease()
		r.crashAndWantPause(true)
	}
}
