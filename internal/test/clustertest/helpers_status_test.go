package clustertest

import (
	"encoding/json"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"ticketing.example/internal/api"
	"ticketing.example/internal/test/servertest"
)

// Helpers that check what commands and the admin API report.

// wantContains checks that out contains want.
func wantContains(t *testing.T, out, want string) {
	t.Helper()
	if !strings.Contains(out, want) {
		t.Errorf("want %q in:\n%s", want, out)
	}
}

// awaitCommandOutput repeats a `ticketing` command against a server's admin port until the output matches pattern. It
// also fails the test if that output has an unescaped rightToLeftOverride.
func awaitCommandOutput(t *testing.T, s *servertest.Server, command, pattern string) {
	t.Helper()
	var out string
	if !servertest.Until(func() bool {
		out, _ = servertest.Output(t, append(strings.Fields(command), "--admin-addr="+s.Admin)...)
		return regexp.MustCompile(pattern).MatchString(out)
	}) || strings.Contains(out, rightToLeftOverride) {
		t.Fatalf("ticketing %s, want %s:\n%s", command, pattern, out)
	}
}

// awaitStatusWarning waits until `ticketing status` and `ticketing cluster status` both print a match of pattern on n.
func awaitStatusWarning(t *testing.T, c *servertest.Cluster, n *servertest.Node, pattern string) {
	t.Helper()
	for _, command := range [][]string{{"status"}, {"cluster", "status"}} {
		c.Until(pattern, func() bool {
			return regexp.MustCompile(pattern).MatchString(servertest.Run(t, 0, append(command, "--admin-addr="+n.AdminAddr())...))
		})
	}
}

// awaitReadiness waits until a node's /readyz has the status code, and a body that contains text.
func awaitReadiness(c *servertest.Cluster, n *servertest.Node, code int, text string) {
	c.Until(n.Name+" says "+text, func() bool {
		got, body := n.Get("/readyz")
		return got == code && strings.Contains(body, text)
	})
}

// awaitHealth waits until ok accepts the report of `ticketing health` on each asked node. The exit code must always
// match the verdict.
func awaitHealth(t *testing.T, ok func(*api.Health) bool, asked ...*servertest.Node) {
	t.Helper()
	exitCodes := []api.Level{api.OK, api.Warning, api.Critical, api.Unknown}
	for _, n := range asked {
		var last string
		passed := servertest.Until(func() bool {
			time.Sleep(200 * time.Millisecond)
			out, code := servertest.Output(t, "health", "--json", "--admin-addr="+n.AdminAddr())
			last = out
			var h api.Health
			if err := json.Unmarshal([]byte(out), &h); err != nil || code != slices.Index(exitCodes, h.Verdict) {
				t.Fatalf("exit code %d: %v\n%s", code, err, out)
			}
			return ok(&h)
		})
		if !passed {
			t.Fatalf("%s says:\n%s", n.Name, last)
		}
	}
}

// isHealthy reports whether one voter may stop, and each finding is a notice or one that a busy or full test machine causes.
func isHealthy(h *api.Health) bool {
	ofTheMachine := []string{"short_of_cpu", "slow_commits", "disk_slow", "disk_space"}
	return h.MayStop == 1 && !slices.ContainsFunc(h.Findings, func(f api.Finding) bool {
		return f.Severity != api.Notice && !slices.Contains(ofTheMachine, f.Code)
	})
}

// wantedHealth is what a test expects of a health report.
type wantedHealth struct {
	finding           string           // the code of one of the findings
	about             *servertest.Node // that finding names this node, or one of its links
	votersThatMayStop int
}

// reports returns a condition for awaitHealth.
func reports(want wantedHealth) func(*api.Health) bool {
	return func(h *api.Health) bool {
		return h.MayStop == want.votersThatMayStop && slices.ContainsFunc(h.Findings, func(f api.Finding) bool {
			return f.Code == want.finding && (f.Member == want.about.Name || f.Peer == want.about.Name)
		})
	}
}
