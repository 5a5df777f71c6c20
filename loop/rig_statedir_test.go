package loop

import (
	"context"
	"maps"
	"os"
	"path/filepath"
	"testing"
	"time"

	"ticketing.example/internal/statedir"
	"ticketing.example/internal/test/servertest"
)

// This file has the helpers for a single node with STATE_DIR: restarts, crashes and disk faults.

// newStateDir creates an empty state directory. Its parent is removed when the test ends.
func newStateDir(t *testing.T) string {
	t.Helper()
	path := servertest.StateDir(t) + "/state"
	if err := os.Mkdir(path, 0o700); err != nil {
		t.Fatal(err)
	}
	return path
}

// mustOpenState opens a state directory until the test ends.
func mustOpenState(t *testing.T, path string) *statedir.Dir {
	t.Helper()
	d, err := statedir.Open(path)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { d.Close() })
	return d
}

// startWithStateDir runs a server on this state directory, with three loops and a MAX_HOLD of 24 h.
func startWithStateDir(t *testing.T, path string) *Server {
	t.Helper()
	dir := mustOpenState(t, path)
	return startServer(t, func(c *Config) { c.State, c.Loops, c.MaxHold = dir, 3, 24*time.Hour })
}

// runServerThenStop starts a server on this state directory, runs f as a subtest, and stops the server gracefully.
func runServerThenStop(t *testing.T, path string, f func(t *testing.T, srv *Server)) {
	t.Helper()
	t.Run("life", func(t *testing.T) {
		dir := mustOpenState(t, path)
		f(t, startServer(t, func(cfg *Config) { cfg.State = dir }))
	})
}

// startWithShortDrain runs a server with a drain timeout of 100 ms, on a new state directory at path. No grant waits
// for the disk. stop begins the drain, and served receives the result of Serve.
func startWithShortDrain(t *testing.T, loops int) (srv *Server, path string, stop context.CancelFunc, served chan error) {
	t.Helper()
	path, cfg := newStateDir(t), Defaults()
	cfg.Loops, cfg.State, cfg.DrainTimeout = loops, mustOpenState(t, path), 100*time.Millisecond
	srv, err := New(cfg)
	if err != nil {
		t.Fatal(err)
	}
	srv.persister.wantedLease.Store(250) // Serve writes this first
	ctx, stop := context.WithCancel(t.Context())
	served = make(chan error, 1)
	go func() { served <- srv.Serve(ctx) }()
	return srv, path, stop, served
}

// copyAsIfCrashed returns a copy of a state directory, as a crash at this moment would leave it. The copy is beside the
// original, and is removed with it. It omits the temporary file, which counts only once renamed.
func copyAsIfCrashed(t *testing.T, path string) string {
	t.Helper()
	crashCopy, err := os.MkdirTemp(filepath.Dir(path), "crashed")
	if err != nil {
		t.Fatal(err)
	}
	var files, before map[string]string
	for before == nil || !maps.Equal(files, before) { // a write may run meanwhile
		files, before = map[string]string{}, files
		for _, name := range []string{"state", "leases"} {
			if data, err := os.ReadFile(filepath.Join(path, name)); err == nil {
				files[name] = string(data)
			} else if name == "state" || !os.IsNotExist(err) {
				t.Fatalf("reading the file %q gave %v, want its contents; only \"leases\" may be missing", name, err)
			}
		}
	}
	for name, data := range files {
		if err := os.WriteFile(filepath.Join(crashCopy, name), []byte(data), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	return crashCopy
}

// pauseAfterCrash returns for how long the next server would grant nothing, if this one crashed now.
func pauseAfterCrash(t *testing.T, path string) time.Duration {
	t.Helper()
	plan, _, err := mustOpenState(t, copyAsIfCrashed(t, path)).Read(func(statedir.Lock) {})
	if err != nil {
		t.Fatal(err)
	}
	return plan.Pause
}

// failDiskWrites makes every write of a state directory fail until the test ends, or repair is called.
func failDiskWrites(t *testing.T, path string) (repair func()) {
	awaitTrue(t, "no state can be written", func() bool { return os.MkdirAll(path+"/state.new/x", 0o700) == nil })
	repair = func() { os.RemoveAll(path + "/state.new") }
	t.Cleanup(repair)
	return repair
}
