package clustertest

import (
	"net"
	"net/http"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"ticketing.example/internal/test/need"
	"ticketing.example/internal/test/servertest"
)

// These tests fail a system call, and require that nothing is lost once it works again.

const ioError = "input/output error"

// runWithFailedCall runs a command whose nth use of a system call on path fails. The command must either report that
// error, or succeed.
func runWithFailedCall(t *testing.T, call, path string, nth int, args []string) (out string, ok bool) {
	t.Helper()
	need.Tool(t, "strace")
	cmd := exec.Command(servertest.Program(t), args...)
	cmd.Env = servertest.Environ()
	text, err := servertest.WithFailedCall(cmd, call, path, nth).CombinedOutput()
	if err != nil && !strings.Contains(string(text), ioError) {
		t.Errorf("%s of %s: %v: %s", call, path, err, text)
	}
	return string(text), err == nil
}

// wantFailedCallReported requires a command to fail if its first use of a system call on path does.
func wantFailedCallReported(t *testing.T, call, path string, args []string) {
	t.Helper()
	if out, ok := runWithFailedCall(t, call, path, 1, args); ok {
		t.Errorf("a failed %s of %s is ignored: %s", call, path, out)
	}
}

// wantStartFails is wantFailedCallReported for a server, and returns its log.
func wantStartFails(t *testing.T, call, path string, server *exec.Cmd) string {
	t.Helper()
	need.Tool(t, "strace")
	log := servertest.Fails(t, 1, servertest.WithFailedCall(server, call, path, 1))
	wantContains(t, log, ioError)
	return log
}

func TestFailedCallKeepsLongLeases(t *testing.T) {
	t.Parallel()
	dir := servertest.StateDir(t)
	s := servertest.Start(t, "STATE_DIR="+dir, "MAX_HOLD=1h")
	token := mustAcquireByCLI(t, s.Client, "payroll")
	held := tokensByKey{"payroll": token}
	held.mustExtend(t, s, 1800)
	s.Kill()
	for _, c := range []struct{ call, file string }{{"read", "state"}, {"openat", "leases"}, {"%%stat", "imported"}} {
		if log := wantStartFails(t, c.call, filepath.Join(dir, c.file), s.Cmd); strings.Contains(log, "damaged") {
			t.Errorf("a failed %s counts as damage: %s", c.call, log)
		}
	}
	wantStartFails(t, "%%stat", dir+"/state", servertest.NewCluster(t, 1, "STATE_DIR="+dir).Nodes[0].Command())
	held.mustRelease(t, s.Restart())
}

func TestFailedCallKeepsAMembersData(t *testing.T) {
	t.Parallel()
	c := startCluster(t, 1, "MAX_HOLD=2h")
	n := c.Nodes[0]
	mustAcquireByCLI(t, n.Client, "payroll")
	n.Kill()
	wantContains(t, wantStartFails(t, "getdents64", n.Data+"/wal", n.Command()), "start the node again with its data")
	args := []string{"cluster", "recover", "--cluster-data-dir=" + n.Data}
	for nth, ok := 1, false; !ok; nth += 2 { // a listing takes two calls
		if nth > 50 {
			t.Fatal("no recovery succeeds")
		}
		var out string
		out, ok = runWithFailedCall(t, "getdents64", n.Data, nth, args)
		if ok {
			wantContains(t, out, "Locks carried over: 1.")
			wantContains(t, out, "No key is granted for 2h0m0s")
		}
	}
	wantFailedCallReported(t, "openat", n.Data+"/notes.json", args)
}

func TestFailedCallAfterAnImportsCommit(t *testing.T) {
	t.Parallel()
	single, token := newStateDirHoldingPayroll(t)
	c := servertest.NewCluster(t, 1)
	args := importArgsFor(c, c.Nodes[0], single)
	staged := c.Nodes[0].Data + "/staged.tmp"

	wantFailedCallReported(t, "mkdirat", staged, args) // before the commit, the single node may go on
	s := servertest.Start(t, "STATE_DIR="+single)
	stopGracefully(s)

	wantFailedCallReported(t, "unlinkat", c.Nodes[0].Data, args)
	wantContains(t, servertest.Fails(t, 1, servertest.Command(s.Cmd.Path, "STATE_DIR="+single)), "start that cluster")
	wantContains(t, servertest.Run(t, 1, args...), "that import is complete")
	startAndWantPayrollImported(t, c, token)
}

func TestFailedCallKeepsPreparedFiles(t *testing.T) {
	t.Parallel()
	dir := servertest.StateDir(t)
	args := []string{"cluster", "prepare", "--dir=" + dir, "n1=127.0.0.1"}
	servertest.Run(t, 0, args...)
	want := readTree(t, dir)
	for _, name := range []string{"secrets", "admin-token"} {
		for nth := 1; nth <= 2; nth++ {
			runWithFailedCall(t, "%%stat", filepath.Join(dir, name), nth, args)
		}
	}
	wantFailedCallReported(t, "%%stat", dir+"/access.toml", args)
	wantFailedCallReported(t, "fsync", dir+"/n1", args)
	wantFailedCallReported(t, "read", dir+"/n1.key", append(args, "--renew"))
	wantFailedCallReported(t, "fsync", dir+"/n1.crt", append(args, "--renew"))
	wantTree(t, dir, want)
}

// Shared folders and exFAT refuse some syncs. That is no error for a workstation's files.
func TestRefusedSyncOnAWorkstation(t *testing.T) {
	need.Tool(t, "strace")
	t.Parallel()
	for _, c := range []struct {
		errno, paths string // no paths: all
		again, works bool   // again: the files exist, and are only opened for reading
	}{
		{errno: "ENOTTY", works: true},
		{errno: "EINVAL", works: true},
		{errno: "EBADF", paths: ". .. n1", works: true},
		{errno: "EACCES", paths: ". .. n1", works: true},
		{errno: "EACCES", paths: "nodes-ca.crt", again: true, works: true},
		{errno: "EBADF", paths: "nodes-ca.crt", again: true},
		{errno: "EACCES", paths: "nodes-ca.crt"},
		{errno: "EIO", paths: "."},
	} {
		for _, command := range []string{"certs", "cluster prepare"} {
			dir := filepath.Join(servertest.StateDir(t), "prod")
			args := append(strings.Fields(command), "--dir="+dir)
			if c.again {
				servertest.Run(t, 0, append(args, "n0=127.0.0.2")...)
			}
			var paths []string
			for name := range strings.FieldsSeq(c.paths) {
				paths = append(paths, filepath.Join(dir, name))
			}
			cmd := exec.Command(servertest.Program(t), append(args, "n1=127.0.0.1")...)
			cmd.Env = servertest.Environ()
			if out, err := servertest.WithRefusedCall(cmd, "fsync", c.errno, paths...).CombinedOutput(); (err == nil) != c.works {
				t.Errorf("%s with %+v: %v: %s", command, c, err, out)
			}
		}
	}
}

func TestRefusedSyncStopsAServer(t *testing.T) {
	need.Tool(t, "strace")
	t.Parallel()
	for _, errno := range []string{"EACCES", "EBADF", "ENOTTY"} {
		parent := t.TempDir()
		server := servertest.Command(servertest.Program(t), "STATE_DIR="+parent+"/state")
		wantContains(t, servertest.Fails(t, 1, servertest.WithRefusedCall(server, "fsync", errno, parent)), "sync "+parent)
	}
}

func TestFailedCallClosesNoPort(t *testing.T) {
	need.Tool(t, "strace")
	t.Parallel()
	for _, call := range []string{"accept4", "epoll_ctl"} {
		api := servertest.FreeAddr()
		n := startCluster(t, 1, "HTTP_ADDR="+api).Nodes[0]
		ports := []string{api, n.AdminAddr(), n.PeerAddr()}
		began := time.Now()
		end, err := n.FailCalls(call, "ENOMEM")
		need.Require(t, err)
		for _, addr := range ports {
			reported := servertest.Until(func() bool {
				conn, err := net.Dial("tcp", addr)
				if err != nil {
					t.Fatalf("after a failed %s: %v", call, err)
				}
				conn.Close()
				return strings.Contains(n.Log.String(), "accept tcp "+addr)
			})
			if !reported {
				t.Fatalf("no failed %s at %s is logged", call, addr)
			}
		}
		end()
		for _, addr := range ports {
			response, err := (&http.Client{Timeout: servertest.Timeout}).Get("http://" + addr)
			if err != nil {
				t.Fatalf("after a failed %s: %v", call, err)
			}
			response.Body.Close()
			lines := strings.Count(n.Log.String(), "accept tcp "+addr)
			if took := time.Since(began); lines > 1+int(took.Seconds()) {
				t.Errorf("%d lines about %s in %v", lines, addr, took)
			}
		}
	}
}
