package cluster_test

import (
	"os"
	"slices"
	"testing"
	"time"

	"go.uber.org/goleak"

	"ticketing.example/internal/test/servertest"
)

// listOpenFiles returns the number and target of each open descriptor of this process.
func listOpenFiles(t *testing.T) []string {
	t.Helper()
	const dir = "/proc/self/fd"
	entries, err := os.ReadDir(dir)
	if err != nil {
		t.Fatal(err)
	}
	var all []string
	for _, e := range entries {
		if to, err := os.Readlink(dir + "/" + e.Name()); err == nil { // ReadDir's own descriptor is closed by now
			all = append(all, e.Name()+" "+to)
		}
	}
	return all
}

// A cluster that starts, grants, transfers leadership and stops leaks no goroutine and no file descriptor.
func TestClusterLeavesNothingBehind(t *testing.T) {
	round := func() {
		t.Run("round", func(t *testing.T) {
			nodes := startFullNodes(t, 3, 2)
			c := newClient(t, nodes)
			mustAcquire(t, c, "a")
			var err error
			if !servertest.Until(func() bool { err = awaitLeader(t, nodes).node.Transfer(t.Context(), ""); return err == nil }) {
				t.Fatalf("Transfer: %v, want it to succeed in time", err)
			}
			mustAcquire(t, c, "b")
		})
	}
	round() // the first round allocates the process-wide resources
	running, files := goleak.IgnoreCurrent(), listOpenFiles(t)
	round()
	pool := goleak.IgnoreAnyFunction("github.com/panjf2000/ants/v2.(*goWorker).run.func1") // gnet's workers, which end when they were idle for long
	if err := goleak.Find(running, pool); err != nil {
		t.Error(err)
	}
	// Connections between nodes of one process end at both sides, a moment apart.
	var left []string
	for end := time.Now().Add(20 * time.Second); time.Now().Before(end); time.Sleep(10 * time.Millisecond) {
		if left = listOpenFiles(t); len(left) <= len(files) {
			return
		}
	}
	t.Errorf("%d descriptors were open and %d are; new: %q", len(files), len(left),
		slices.DeleteFunc(left, func(f string) bool { return slices.Contains(files, f) }))
}
