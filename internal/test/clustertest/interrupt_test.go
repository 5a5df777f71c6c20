package clustertest

import (
	"cmp"
	"fmt"
	"os"
	"os/exec"
	"strings"
	"testing"

	"ticketing.example/internal/test/need"
	"ticketing.example/internal/test/servertest"
)

// runAndKillAtSyscall runs a command, and reports whether it was killed at the nth use of a system call by one thread.
func runAndKillAtSyscall(t *testing.T, call string, nth int, args []string) bool {
	t.Helper()
	cmd := exec.Command("strace", "-f", "-e", "trace="+call, "-e", fmt.Sprintf("inject=%s:error=EIO:signal=KILL:when=%d", call, nth), servertest.Program(t))
	cmd.Args, cmd.Env = append(cmd.Args, args...), servertest.Environ()
	out, err := cmd.CombinedOutput()
	if err != nil && !strings.Contains(string(out), "killed by SIGKILL") {
		t.Fatalf("%v under strace fails with %v, want success or the injected SIGKILL; output:\n%s", args, err, out)
	}
	return err != nil
}

// `cluster import` and `cluster recover` are killed at each rename. A node refuses to start on the unfinished data, and
// a second run completes the work with the lock intact. TEST_KILL_AT names other system calls, such as "openat write
// fsync mkdirat unlinkat".
func TestInterruptedImportAndRecovery(t *testing.T) {
	need.Tool(t, "strace")
	t.Parallel()
	single, token := newStateDirHoldingPayroll(t)
	c := servertest.NewCluster(t, 1)
	n := c.Nodes[0]
	wantRefusalUnlessLogExists := func() {
		if _, err := os.Stat(n.Data + "/wal"); err != nil {
			wantContains(t, servertest.Fails(t, 1, n.Command()), "`ticketing cluster import")
		}
	}
	for call := range strings.FieldsSeq(cmp.Or(os.Getenv("TEST_KILL_AT"), "/^rename")) {
		for nth, killed := 1, true; killed; nth++ {
			t.Log(call, nth)
			wipeData(t, n)
			if err := os.CopyFS(n.Data, os.DirFS(single)); err != nil {
				t.Fatal(err)
			}
			killed = runAndKillAtSyscall(t, call, nth, importArgsFor(c, n, n.Data))
			wantRefusalUnlessLogExists()
			if out, code := servertest.Output(t, importArgsFor(c, n, n.Data)...); code != 0 && !strings.Contains(out, "start that cluster") {
				wantContains(t, out, "that import is complete")
			}
			elsewhere := append(importArgsFor(c, n, n.Data), "--cluster-data-dir="+t.TempDir())
			wantContains(t, servertest.Run(t, 1, elsewhere...), "start that cluster")
			for _, at := range []int{nth, 2} { // the second run may be undoing the first
				killed = runAndKillAtSyscall(t, call, at, recoverArgsFor(n)) && at == nth || killed
				wantRefusalUnlessLogExists()
			}
			wantContains(t, servertest.Run(t, 0, recoverArgsFor(n)...), "Locks carried over: 1.")
		}
	}
	startAndWantPayrollImported(t, c, token)
}
