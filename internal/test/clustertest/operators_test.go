package clustertest

import (
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"testing"

	"ticketing.example/internal/test/servertest"
)

// An operator lists and frees locks through a follower. The free is replicated, so the next leader knows of it.
func TestOperatorsListAndFreeThroughAFollower(t *testing.T) {
	t.Parallel()
	runAndRetryAfterElection(t, func(c *servertest.Cluster) (transfers uint64, err error) {
		leader := c.AwaitLeader()
		follower := c.Follower(leader)
		seen := c.LeadersSeen()
		dead := dialRaw(t, leader)
		dead.Acquire(0, 7, "deploy")
		dead.Frame(24)
		dead.Acquire(0, 8, "report")
		dead.Frame(24)
		dead.Close()

		at := "--admin-addr=" + follower.AdminAddr()
		keys := func(args ...string) string {
			out, _ := servertest.Output(t, slices.Concat([]string{"keys"}, args, []string{at})...)
			return out
		}
		c.Until("the holder is gone", func() bool {
			return strings.Contains(keys("deploy"), "(disconnected)") || c.LeadersSeen() != seen
		})
		if code, body := follower.Get("/status?of=leader"); code != 200 || !strings.Contains(body, `"node": "`+leader.Name+`"`) {
			return 0, fmt.Errorf("a follower does not tell the leader's status: %d %s", code, body)
		}
		if out := keys("free", "deploy"); !strings.Contains(out, "deploy is free") {
			return 0, errors.New(out)
		}
		c.Run("transfer", follower.Name, at)
		c.AwaitLeader()
		if out := keys(); !strings.HasPrefix(out, "held keys: 1") || !strings.Contains(out, "an unknown client") {
			return 1, fmt.Errorf("the next leader knows of:\n%s", out)
		}
		if out := keys("report"); !strings.HasPrefix(out, "report is held by an unknown client: the key was granted before") {
			return 1, fmt.Errorf("the next leader says:\n%s", out)
		}
		return 1, nil
	})
}

// A peer port without TLS refuses requests from a browser: cross-origin ones, and those with a foreign Host (DNS rebinding).
func TestPeerPortRefusesBrowsers(t *testing.T) {
	t.Parallel()
	c := startCluster(t, 3)
	leader := c.AwaitLeader()
	statusOf := func(method, path, host string, header ...string) int {
		t.Helper()
		req, err := http.NewRequest(method, "http://"+leader.PeerAddr()+path, strings.NewReader("{}"))
		if err != nil {
			t.Fatal(err)
		}
		req.Host = host
		for i := 0; i < len(header); i += 2 {
			req.Header.Set(header[i], header[i+1])
		}
		resp, err := http.DefaultClient.Do(req)
		if err != nil {
			t.Fatal(err)
		}
		resp.Body.Close()
		return resp.StatusCode
	}
	keys, transfer, hello := "/ticketing/operators/keys", "/ticketing/operators/cluster/transfer", "/ticketing/hello"
	c.Until("a node reads the keys of the leader", func() bool {
		leader = c.AwaitLeader()
		return statusOf("GET", keys, leader.PeerAddr()) == 200
	})
	for what, code := range map[string]int{
		"a page under its own name reads the keys": statusOf("GET", keys, "evil.example:5290"),
		"a foreign page changes the cluster":       statusOf("POST", transfer, leader.PeerAddr(), "Content-Type", "text/plain", "Origin", "http://evil.example"),
		"a foreign page reads the keys":            statusOf("GET", keys, leader.PeerAddr(), "Sec-Fetch-Site", "cross-site"),
		"a page that hides its name does":          statusOf("POST", transfer, leader.PeerAddr(), "Content-Type", "text/plain", "Origin", "null"),
		"a foreign page is a node":                 statusOf("POST", hello, leader.PeerAddr(), "Content-Type", "text/plain", "Origin", "http://evil.example"),
	} {
		if code != 403 {
			t.Errorf("%s: status is %d, want 403", what, code)
		}
	}
}
