package main

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"ticketing.example/cluster/replica"
	"ticketing.example/internal/admin/api"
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

	s.Kill()
	s = s.Restart()
	want(exitHealthCritical, "`ticketing resume` cancels the pause", token)
}

func TestHealthPrefersTheMemberThatKnowsMost(t *testing.T) {
	statusOf := func(heard int, verdict *api.Health) *api.Status {
		s := &api.Status{Health: verdict, Cluster: &replica.Status{}}
		for range heard {
			s.Cluster.Members = append(s.Cluster.Members, replica.Member{Voter: true, Health: &replica.Health{}})
		}
		return s
	}
	cutOff, older := statusOf(1, &api.Health{Node: "n1"}), statusOf(3, nil)
	first, second := statusOf(3, &api.Health{Node: "n3"}), statusOf(3, &api.Health{Node: "n4"})
	if got := bestVerdict([]*api.Status{cutOff, older, first, second}); got != first.Health {
		t.Errorf("the verdict is %+v", got)
	}
}

func TestHealthEscapesWhatNodesSay(t *testing.T) {
	const text = "\x1b[2J\nOK"
	var out strings.Builder
	err := writeHealth(&out, &api.Health{Summary: text, Node: text, Findings: []api.Finding{{Text: text}}, Members: []api.MemberHealth{{Version: text}}})
	if err != nil || strings.Count(out.String(), `\x1b[2J\nOK`) != 4 {
		t.Errorf("%v: %q", err, out.String())
	}
}
