package main

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"ticketing.example/internal/api"
	"ticketing.example/internal/replica"
	"ticketing.example/internal/test/servertest"
)

func TestHealthOfASingleNode(t *testing.T) {
	t.Parallel()
	adminToken, readToken := filepath.Join(t.TempDir(), "admin"), filepath.Join(t.TempDir(), "read")
	for _, file := range []string{adminToken, readToken} {
		if err := os.WriteFile(file, []byte(file), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	s := servertest.Start(t, "STATE_DIR="+servertest.StateDir(t), "MAX_KEYS=1",
		"ADMIN_REQUIRE_TOKEN=true", "ADMIN_TOKEN_FILE="+adminToken, "ADMIN_READ_TOKEN_FILE="+readToken)
	want := func(code int, text string, flags ...string) {
		t.Helper()
		if out := servertest.Run(t, code, append([]string{"health", "--admin-addr=" + s.Admin}, flags...)...); !strings.Contains(out, text) {
			t.Errorf("no %q in:\n%s", text, out)
		}
	}
	token := "--admin-token-file=" + readToken
	want(exitHealthUnknown, "requires the admin token")
	want(exitOK, "OK: ", token)

	servertest.Run(t, exitOK, "acquire", "k", "--lease=250s", "--addr="+s.Client)
	want(exitHealthWarning, "raise MAX_KEYS", token)

	s.CrashHost()
	want(exitHealthUnknown, "connection refused; the server on this host is down", token)
	s = s.Restart()
	want(exitHealthCritical, "wait for the pause to end; only if no client still works under a lock, `ticketing resume` cancels the pause", token)
}

func TestHealthPrefersTheMemberThatKnowsMost(t *testing.T) {
	statusOf := func(heard int, verdict *api.Health) *api.Status {
		s := &api.Status{Health: verdict, Cluster: &replica.Status{}}
		for range heard {
			s.Cluster.Members = append(s.Cluster.Members, replica.Member{Voter: true, Health: &replica.Health{}})
		}
		return s
	}
	cutOff := statusOf(1, &api.Health{Node: "n1"})
	first, second := statusOf(3, &api.Health{Node: "n3"}), statusOf(3, &api.Health{Node: "n4"})
	if got := bestVerdict([]*api.Status{cutOff, first, second}); got != first.Health {
		t.Errorf("the verdict is %+v", got)
	}
}

func TestHealthIgnoresARemovedNode(t *testing.T) {
	// statusOf returns the status of n1, which has the first ID. All its members answer.
	statusOf := func(applied uint64, leader string, ids ...string) *api.Status {
		c := &replica.Status{Node: "n1", Applied: applied, Leader: leader}
		for i, id := range ids {
			c.Members = append(c.Members, replica.Member{Name: fmt.Sprint("n", i+1), ID: id, Voter: true, Health: &replica.Health{}})
		}
		return &api.Status{Health: &api.Health{}, Cluster: c}
	}
	node := statusOf(10, "n2", "a", "b", "c")
	for name, test := range map[string]struct {
		other     *api.Status
		isIgnored bool
	}{
		"removed":                       {statusOf(11, "n1", "b", "c"), true},
		"replaced under its name":       {statusOf(14, "n2", "d", "b", "c"), true},
		"only behind":                   {statusOf(11, "n1", "b", "a", "c"), false},
		"added, and the other is late":  {statusOf(9, "n1", "b", "c"), false},
		"the other predates a recovery": {statusOf(99, "", "x", "y"), false},
		"the other is a single node":    {&api.Status{Health: &api.Health{}}, false},
	} {
		isIgnored := bestVerdict([]*api.Status{node, test.other}) != node.Health
		if isIgnored != test.isIgnored {
			t.Errorf("%s: ignored is %v", name, isIgnored)
		}
	}

	aware, member := statusOf(11, "n1", "b", "c"), statusOf(11, "n1", "b", "c")
	aware.Cluster.Node = "n3" // it has applied its own removal
	if bestVerdict([]*api.Status{aware, member}) != member.Health {
		t.Error("a node that knows of its removal speaks for the members")
	}
	if bestVerdict([]*api.Status{aware}) != aware.Health {
		t.Error("the only status was ignored")
	}
}

func TestHealthEscapesWhatNodesSay(t *testing.T) {
	const text = "\x1b[2J\nOK"
	var out strings.Builder
	err := writeHealth(&out, &api.Health{Summary: text, Node: text, Findings: []api.Finding{{Text: text}}, Members: []api.MemberHealth{{Version: text}}})
	if err != nil {
		t.Fatal(err)
	}
	if got := strings.Count(out.String(), `\x1b[2J\nOK`); got != 4 {
		t.Errorf("the output has the escaped text %d times, want 4 (summary, node, finding and version): %q", got, out.String())
	}
}

func TestHealthOfIndependentServers(t *testing.T) {
	t.Parallel()
	single, other := servertest.Start(t).Admin, servertest.Start(t).Admin
	pair := servertest.NewCluster(t, 2)
	member, namesake := pair.StartAll().Admin, servertest.NewCluster(t, 1).StartAll().Admin
	waiting := servertest.NewCluster(t, 2).Nodes[0].Start().Admin
	renamed := servertest.NewCluster(t, 2, "CLUSTER_NAME=other").Nodes[0].Start().Admin
	for _, c := range []struct {
		addrs       []string
		independent bool
	}{
		{[]string{single, other}, true},
		{[]string{single, member}, true},
		{[]string{member, renamed}, true},
		{[]string{servertest.FreeAddr(), waiting, member, namesake}, true},
		{[]string{single, "[::ffff:" + strings.Replace(single, ":", "]:", 1)}, false}, // the same address as IPv6
		{[]string{pair.AdminAddrs(), waiting}, false},
	} {
		servertest.Conclusive(t, func() bool { // a stalled node does not answer in time
			out, code := servertest.Output(t, "health", "--admin-addr="+strings.Join(c.addrs, ","))
			t.Logf("%v: exit code %d\n%s", c, code, out)
			reason := strings.Join(c.addrs[len(c.addrs)-2:], " and ") + " are independent"
			return (code == exitHealthUnknown) == c.independent && strings.Contains(out, reason) == c.independent
		})
	}
}
