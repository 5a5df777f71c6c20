package clustertest

import (
	"fmt"
	"io"
	"net/http"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"ticketing.example/internal/test/servertest"
)

// awaitClusterStatusShows waits until `ticketing cluster status` on n prints text or, if shown is false, does not print it.
func awaitClusterStatusShows(t *testing.T, c *servertest.Cluster, n *servertest.Node, text string, shown bool, flags ...string) {
	t.Helper()
	c.Until(fmt.Sprintf("the status shows %q: %v", text, shown), func() bool {
		out, code := servertest.Output(t, append([]string{"cluster", "status", "--admin-addr=" + n.AdminAddr()}, flags...)...)
		return code == 0 && strings.Contains(out, text) == shown
	})
}

func TestFailedReloadIsReportedByEveryMember(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	mustWriteFileIn(t, dir, "billing.secret", "old\n")
	c := servertest.NewCluster(t, 2, "ACCESS_FILE="+mustWriteFileIn(t, dir, "access.toml", billingAccessFile))
	c.StartAll()
	n, other := c.Nodes[0], c.Nodes[1]

	mustWriteFileIn(t, dir, "access.toml", billingAccessFile+"oops\n")
	wantContains(t, servertest.Run(t, 1, "reload", "--admin-addr="+n.AdminAddr()), "line 4")
	n.AwaitMetric("ticketing_reload_failed", 1)
	wantContains(t, servertest.Run(t, 0, "status", "--admin-addr="+n.AdminAddr()), "reload failed on n1")
	awaitClusterStatusShows(t, c, other, "reload failed on n1", true)

	mustWriteFileIn(t, dir, "access.toml", billingAccessFile)
	wantContains(t, servertest.Run(t, 0, "reload", "--admin-addr="+n.AdminAddr()), "reloaded")
	n.AwaitMetric("ticketing_reload_failed", 0)
	awaitClusterStatusShows(t, c, other, "reload failed", false)
}

// `reload --pid` reloads that process and reports a failure, whether ADMIN_ADDR is its own, empty, or another server's.
func TestReloadByTheServiceManager(t *testing.T) {
	t.Parallel()
	another := servertest.Start(t)
	for _, admin := range []string{"its own", "", another.Admin} {
		dir := t.TempDir()
		setting := "AUTH_SECRET_FILE=" + mustWriteFileIn(t, dir, "secrets", "old\n")
		s := servertest.Start(t, setting)
		reload := func() (string, error) {
			cmd := exec.Command(servertest.Program(t), "reload", fmt.Sprint("--pid=", s.Pid()))
			if cmd.Env = servertest.Environ(setting, "MAX_CONNECTIONS=16", "ADMIN_ADDR="+admin); admin == "its own" {
				cmd.Env = append(cmd.Env, "ADMIN_ADDR="+s.Admin)
			}
			out, err := cmd.CombinedOutput()
			return string(out), err
		}
		mustWriteFileIn(t, dir, "secrets", "\n")
		out, err := reload()
		if err == nil {
			t.Fatalf("ADMIN_ADDR %q: reloading an empty secrets file succeeds, want a failure; output: %s", admin, out)
		}
		if want := "no secret"; !strings.Contains(out, want) {
			t.Fatalf("ADMIN_ADDR %q: reloading an empty secrets file prints %q, want it to contain %q", admin, out, want)
		}
		s.AwaitMetric("ticketing_reload_failed", 1)
		wantContains(t, servertest.Run(t, 0, "status", "--admin-addr="+s.Admin), "reload failed on this node")
		mustWriteFileIn(t, dir, "secrets", "new\n")
		if out, err := reload(); err != nil {
			t.Fatalf("%v: %s", err, out)
		}
		s.AwaitMetric("ticketing_reload_failed", 0)
	}
}

// A member that lacks the others' ACCESS_FILE and ADMIN_REQUIRE_TOKEN is reported, and its HTTP API is not ready until
// it has them.
func TestMemberWithoutTheTeamsSettings(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	mustWriteFileIn(t, dir, "billing.secret", "billing\n")
	token := mustWriteFileIn(t, dir, "token", "admin\n")
	c := servertest.NewCluster(t, 3, "AUTH_SECRET=all", "ADMIN_TOKEN_FILE="+token)
	lax, withToken := c.Nodes[2], "--admin-token-file="+token
	full := []string{"ACCESS_FILE=" + mustWriteFileIn(t, dir, "access.toml", billingAccessFile), "ADMIN_REQUIRE_TOKEN=true"}
	c.Nodes[0].Start(full...)
	c.Nodes[1].Start(full...)
	httpAddr := servertest.FreeAddr()
	awaitHTTP := func(code int, text string) {
		c.Until(fmt.Sprint("/readyz of the HTTP API is ", code), func() bool {
			resp, err := http.Get("http://" + httpAddr + "/readyz")
			if err != nil {
				return false
			}
			defer resp.Body.Close()
			body, _ := io.ReadAll(resp.Body)
			return resp.StatusCode == code && strings.Contains(string(body), text)
		})
	}
	lax.Start("HTTP_ADDR=" + httpAddr)
	awaitClusterStatusShows(t, c, c.Nodes[0], "settings mismatch: ADMIN_REQUIRE_TOKEN: n1 true, n2 true, n3 false", true, withToken)
	awaitHTTP(http.StatusServiceUnavailable, "no ACCESS_FILE")

	stopNodesGracefully(lax)
	lax.Start(append(full, "HTTP_ADDR="+httpAddr)...)
	awaitHTTP(http.StatusOK, "")
	awaitClusterStatusShows(t, c, c.Nodes[0], "mismatch", false, withToken)
}

// The admin token allows changes, and the read token only reads. Surrounding white space is ignored, and the two must
// differ.
func TestAdminTokens(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	admin, reader := mustWriteFileIn(t, dir, "admin", "admin \t\n"), mustWriteFileIn(t, dir, "reader", " reader \r\n")
	s := servertest.Start(t, "ADMIN_REQUIRE_TOKEN=true", "ADMIN_TOKEN_FILE="+admin, "ADMIN_READ_TOKEN_FILE="+reader)
	for _, c := range []struct {
		file         string
		read, change int
	}{{admin, 0, 0}, {mustWriteFileIn(t, dir, "padded", "  admin\n"), 0, 0}, {reader, 0, 1}, {mustWriteFileIn(t, dir, "wrong", "ad min\n"), 14, 1}} {
		servertest.Run(t, c.read, "status", "--admin-addr="+s.Admin, "--admin-token-file="+c.file)
		servertest.Run(t, c.change, "reload", "--admin-addr="+s.Admin, "--admin-token-file="+c.file)
	}
	for route, want := range map[string]int{
		"GET /metrics": 200, "GET /keys": 200, "POST /keys/free": 403, "POST /keys/free-matching": 403,
		"POST /resume": 403, "POST /connections/end": 403, "POST /cluster/remove": 403,
	} {
		method, path, _ := strings.Cut(route, " ")
		req, _ := http.NewRequest(method, "http://"+s.Admin+path, strings.NewReader("{}"))
		req.Header.Set("Authorization", "Bearer reader")
		req.Header.Set("Content-Type", "application/json")
		resp, err := http.DefaultClient.Do(req)
		if err != nil {
			t.Fatal(err)
		}
		if resp.Body.Close(); resp.StatusCode != want {
			t.Errorf("%s with the read token: %s", route, resp.Status)
		}
	}
	same := servertest.Run(t, 2, "serve", "--check", "--admin-token-file="+admin, "--admin-read-token-file="+filepath.Join(dir, "padded"))
	wantContains(t, same, "must be a token of its own")
}
