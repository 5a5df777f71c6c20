package deploy

import (
	"fmt"
	"os"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"ticketing.example/internal/test/need"
	"ticketing.example/internal/test/servertest"
)

// everFired has the value 1 for each alert that has fired so far.
const everFired = `max by (alertname, cluster, instance) (max_over_time(ALERTS{alertstate="firing"}[1d]))`

// schedule says in which second of a minute a check runs, and in which the scrapes of every 15 s begin.
// Rules are evaluated in second 0, so no scrape lies on the edge of a window.
type schedule struct{ check, leader, followers int }

func (s schedule) String() string { return fmt.Sprintf("%d-%d-%d", s.check, s.leader, s.followers) }

// schedules returns each order of the check, the scrapes and the evaluation.
func schedules() (all []schedule) {
	for check := 2; check < 60; check += 5 {
		all = append(all, schedule{check, 5, 10}, schedule{check, 10, 5})
	}
	return all
}

// replayMinutes is longer than an alert on a rate waits.
const replayMinutes = 20

// replay returns a series with a value or a gap every 5 s. It rises at each check. Its cluster is named after the schedule.
func (s schedule) replay(series string, ofLeader bool, first, rise float64) map[string]string {
	offset := s.followers
	if ofLeader {
		offset = s.leader
	}
	values := slices.Repeat([]string{"_"}, replayMinutes*60/5)
	for second := offset; second < replayMinutes*60; second += 15 {
		checks := (second + 60 - s.check) / 60
		values[second/5] = strconv.FormatFloat(first+float64(checks)*rise, 'f', -1, 64)
	}
	series = strings.Replace(series, "{", fmt.Sprintf("{cluster=%q,", s), 1)
	return map[string]string{"series": series, "values": strings.Join(values, " ")}
}

// testPeriodicChecks runs the checks that monitor.md advises on a healthy cluster without other clients.
// If what they add to the counters recurs every minute, no alert may fire.
func testPeriodicChecks(t *testing.T, promtool string, c *servertest.Cluster) {
	before := scrapeWithout(c, justStarted)
	servertest.Run(t, 0, "ping", "--addr="+strings.Join(c.ClientAddrs(), ","))
	for _, n := range c.Nodes {
		if out, code := servertest.Output(t, "health", "--admin-addr="+n.AdminAddr()); code > 1 { // a busy machine causes warnings
			t.Errorf("health exits %d: %s", code, out)
		}
		n.Get("/healthz")
		n.Get("/readyz")
	}
	after := scrapeWithout(c, justStarted)

	rules, leader := readAlerts(t), fmt.Sprintf("instance=%q", c.AwaitLeader().Name)
	var input []map[string]string
	for series, value := range after {
		name, _, _ := strings.Cut(series, "{")
		isCounter := strings.HasSuffix(name, "_total") && name != "ticketing_cluster_leader_changes_total" // a busy machine causes elections
		isNeeded := isCounter && strings.Contains(rules, name) || name == "ticketing_cluster_leads"
		if !isNeeded {
			continue
		}
		first, rise := number(t, value), 0.0
		if isCounter {
			rise = first - number(t, before[series])
		}
		for _, s := range schedules() {
			input = append(input, s.replay(series, strings.Contains(series, leader), first, rise))
		}
	}
	testRulesEvery(t, promtool, "1m", "5s", input, []map[string]any{queryTest(everFired, replayMinutes, 1)})
}

func number(t *testing.T, text string) float64 {
	t.Helper()
	value, err := strconv.ParseFloat(text, 64)
	if err != nil {
		t.Fatal(err)
	}
	return value
}

func readAlerts(t *testing.T) string {
	t.Helper()
	text, err := os.ReadFile(alertsPath)
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

// A check every minute makes the only connections. It reaches the leader "open", but not the leader "closed".
func TestLeaderUnreachableAtEveryOffset(t *testing.T) {
	promtool := need.Tool(t, "promtool")
	need.Slow(t)
	var input []map[string]string
	var want []string
	for _, s := range schedules() {
		for name, accepted := range map[string]float64{"open": 1, "closed": 0} {
			leader := fmt.Sprintf(`{namespace=%q,instance=%q}`, name, name)
			follower := fmt.Sprintf(`{namespace=%q,instance="follower"}`, name)
			input = append(input,
				s.replay("ticketing_cluster_leads"+leader, true, 1, 0),
				s.replay("ticketing_connections_accepted_total"+leader, true, 0, accepted),
				s.replay("ticketing_cluster_leads"+follower, false, 0, 0),
				s.replay("ticketing_connections_accepted_total"+follower, false, 0, 1))
		}
		want = append(want, fmt.Sprintf(`alertname="TicketingLeaderUnreachable",cluster=%q,instance="closed"`, s))
	}
	for _, every := range []string{"15s", "1m"} {
		testRulesEvery(t, promtool, every, "5s", input, []map[string]any{
			queryTest(everFired, 5, 1, want...),
			queryTest(everFired, replayMinutes, 1, want...),
		})
	}
}

func TestOnlyALoneRestartWarns(t *testing.T) {
	promtool := need.Tool(t, "promtool")
	need.Slow(t)
	const minutes = 150
	var input []map[string]string
	for cluster, members := range map[string][][]int{ // the minutes in which each member starts
		"crashed":            {{0, 60}, {0}, {0}},
		"crashed after roll": {{0, 10, 60}, {0, 11}, {0, 12}},
		"rolled":             {{0, 60}, {0, 61}, {0, 62}},
		"rolled slowly":      {{0, 60}, {0, 70}, {0, 80}},
		"rolled and grown":   {{0, 60}, {0, 61}, {0, 62}, {65}},
	} {
		for i, starts := range members {
			started, leads := slices.Repeat([]string{"_"}, minutes), slices.Repeat([]string{"_"}, minutes)
			for _, start := range starts {
				for minute := start; minute < minutes; minute++ {
					started[minute], leads[minute] = fmt.Sprint(start*60), "0"
				}
			}
			labels := fmt.Sprintf(`{cluster=%q,instance="n%d"}`, cluster, i+1)
			input = append(input,
				map[string]string{"series": "ticketing_start_timestamp_seconds" + labels, "values": strings.Join(started, " ")},
				map[string]string{"series": "ticketing_cluster_leads" + labels, "values": strings.Join(leads, " ")})
		}
	}
	want := []string{
		`alertname="TicketingRestarted",cluster="crashed",instance="n1"`,
		`alertname="TicketingRestarted",cluster="crashed after roll",instance="n1"`,
	}
	testRules(t, promtool, "1m", input, []map[string]any{
		queryTest(everFired, 89, 1),
		queryTest(everFired, 90, 1, want...),
		queryTest("ALERTS", 106, 1),
		queryTest(everFired, minutes, 1, want...),
	})
}

// A node that starts counts the first leader that it sees, although that leader is not new.
func TestOnlyAFifthLeaderChangeWarns(t *testing.T) {
	promtool := need.Tool(t, "promtool")
	var input []map[string]string
	for name, node := range map[string]struct{ changes, term string }{
		"two rolling restarts": {"3x70 1 2 1 2x20", "7x70 7 8 8 9x20"},
		"and two transfers":    {"3x70 1 2 1 2 3 4x20", "7x70 7 8 8 9 10 11x20"},
		"four changes":         {"2 3x70 4 5 6 7x20", "6 7x70 8 9 10 11x20"},
		"five changes":         {"3x25 4x12 5x12 6x12 7x12 8x20", "7x25 8x12 9x12 10x12 11x12 12x20"},
		"five and a restart":   {"3x70 4 5 1 2 3 4x20", "7x70 8 9 9 10 11 12x20"},
		"new member":           {"_x70 0 1x20", "_x70 0 7x20"},
	} {
		labels := fmt.Sprintf("{instance=%q}", name)
		input = append(input,
			map[string]string{"series": "ticketing_cluster_leader_changes_total" + labels, "values": node.changes},
			map[string]string{"series": "ticketing_cluster_term" + labels, "values": node.term})
	}
	// As in production, scrapes miss the edges of the window, so that increase() extrapolates.
	testRulesEvery(t, promtool, "1m", "59s", input, []map[string]any{queryTest(everFired, 85, 1,
		`alertname="TicketingElections",instance="five changes"`,
		`alertname="TicketingElections",instance="five and a restart"`,
	)})
}

// Two clusters have the same names of members and instances. Neither fires nor hides an alert of the other.
func TestAlertsKeepClustersApart(t *testing.T) {
	promtool := need.Tool(t, "promtool")
	for _, label := range []string{"job", "namespace", "cluster"} {
		var input []map[string]string
		for series, values := range map[string][2]string{
			`ticketing_cluster_leads{%s}`:                          {"0", "1"},
			`ticketing_cluster_leader_known{%s}`:                   {"1", "1"},
			`ticketing_cluster_member_reachable{%s,member="n2"}`:   {"0", "0"},
			`ticketing_cluster_member_active{%s,member="n2"}`:      {"1", "0"},
			`ticketing_cluster_commit_index{%s}`:                   {"10", "30000"},
			`ticketing_cluster_member_match_index{%s,member="n2"}`: {"10", "10"},
			`ticketing_cluster_keys{%s}`:                           {"80", "0"},
			`ticketing_limit{%s,resource="keys"}`:                  {"100", "100"},
		} {
			for i, name := range []string{"a", "b"} {
				target := fmt.Sprintf(`instance="n1",%s=%q`, label, name)
				input = append(input, map[string]string{"series": fmt.Sprintf(series, target), "values": values[i] + "x10"})
			}
		}
		testRules(t, promtool, "1m", input, []map[string]any{queryTest("count by (alertname, "+label+") (ALERTS)", 10, 1,
			label+`="a",alertname="TicketingMemberUnreachable"`,
			label+`="b",alertname="TicketingMemberSilent"`,
			label+`="b",alertname="TicketingMemberBehind"`,
		)})
	}
}

func TestEveryJoinNamesTheCluster(t *testing.T) {
	for _, join := range regexp.MustCompile(`\b(?:on|by) *\([^)]*\)`).FindAllString(readAlerts(t), -1) {
		if !strings.Contains(join, "(job, namespace, cluster") {
			t.Errorf("%q mixes clusters: begin its labels with job, namespace, cluster", join)
		}
	}
}
