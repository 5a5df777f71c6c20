package deploy

import (
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"ticketing.example/internal/test/need"
	"ticketing.example/internal/test/servertest"
)

// A stat panel with a range query shows the last value of the range, however old that is.
func TestStatPanelsShowThePresent(t *testing.T) {
	for _, p := range readDashboard(t).Panels {
		for _, target := range p.Targets {
			if target.Instant != (p.Type != "timeseries") {
				t.Errorf("the %s panel %q has instant = %v", p.Type, p.Title, target.Instant)
			}
		}
	}
}

// scrapes has the value of each series at one time, with the labels that Prometheus adds.
type scrapes map[string]string

func scrapeCluster(c *servertest.Cluster) scrapes {
	all := scrapes{}
	for _, n := range c.Nodes {
		target := fmt.Sprintf(`job="ticketing",instance=%q`, n.Name)
		all["up{"+target+"}"] = "0"
		if !n.Running() {
			continue
		}
		all["up{"+target+"}"] = "1"
		_, text := n.Get("/metrics")
		for line := range strings.Lines(text) {
			if line[0] == '#' {
				continue
			}
			end := strings.LastIndexByte(line, ' ')
			name, labels, _ := strings.Cut(strings.TrimSuffix(line[:end], "}"), "{")
			all[name+"{"+target+","+labels+"}"] = strings.TrimSpace(line[end:])
		}
	}
	return all
}

// These match a series and its value in a state that is usual for a moment after an election, or after a start.
var (
	justElected = regexp.MustCompile(`code="leader_stalled"} [^0]`)
	justStarted = regexp.MustCompile(`code="(leader_stalled|no_contact|link_cut)"} [^0]|^ticketing_(ready|cluster_member_(reachable|active))\{.*} 0$`)
)

// scrapeWithout waits for a scrape without a transient state, which would fire an alert if a whole phase repeated it.
func scrapeWithout(c *servertest.Cluster, transient *regexp.Regexp) (all scrapes) {
	c.Until("no series matches "+transient.String(), func() bool {
		all = scrapeCluster(c)
		for series, value := range all {
			if transient.MatchString(series + " " + value) {
				return false
			}
		}
		return true
	})
	return all
}

// The test's clock gives each phase this many scrapes, one a minute. That is longer than any window of a query.
const phaseMinutes = 65

// inputSeries repeats the scrapes of each phase, in promtool's notation. As in Prometheus, a series that a scrape
// lacks is stale at once.
func inputSeries(phases []scrapes) (input []map[string]string) {
	seen := map[string]bool{}
	for _, phase := range phases {
		for series := range phase {
			if seen[series] {
				continue
			}
			seen[series] = true
			var values []string
			for _, p := range phases {
				if value, ok := p[series]; ok {
					values = append(values, slices.Repeat([]string{value}, phaseMinutes)...)
				} else {
					values = append(values, "stale", fmt.Sprint("_x", phaseMinutes-1))
				}
			}
			input = append(input, map[string]string{"series": series, "values": strings.Join(values, " ")})
		}
	}
	return input
}

// queryTest expects that expr has exactly the series of want, all with one value.
func queryTest(expr string, minute int, value float64, want ...string) map[string]any {
	samples := []map[string]any{}
	for _, labels := range want {
		samples = append(samples, map[string]any{"labels": "{" + labels + "}", "value": value})
	}
	return map[string]any{"expr": expr, "eval_time": fmt.Sprint(minute, "m"), "exp_samples": samples}
}

// panelTests expects that no panel shows a figure of the dead nodes, except that they are not ready. A stat panel must
// do so at the first failed scrape, and a chart once its window has passed.
func panelTests(d dashboard, phase int, dead []string) (tests []map[string]any) {
	variables := strings.NewReplacer("$instance", "(n1|n2|n3)", "$__rate_interval", "4m")
	first, last := phase*phaseMinutes, (phase+1)*phaseMinutes-1
	var instances []string
	for _, name := range dead {
		instances = append(instances, fmt.Sprintf("instance=%q", name))
	}
	for _, p := range d.Panels {
		for _, target := range p.Targets {
			expr := "(" + variables.Replace(target.Expr) + ")"
			ofDead := expr + " and on (instance) up == 0"
			switch {
			case p.Title == "Ready":
				tests = append(tests, queryTest("max by (instance) ("+ofDead+")", first, 0, instances...))
				// The variable lists only nodes that have answered within the dashboard's range.
				unlisted := strings.ReplaceAll(target.Expr, "$instance", "")
				tests = append(tests, queryTest("max by (instance) ("+unlisted+")", last, 0, instances...))
			case p.Type == "stat":
				tests = append(tests, queryTest(ofDead, first, 0))
			case p.Title == "Round trip between members", p.Title == "Reachable members":
				toDead := expr + ` > 0 and on (member) label_replace(up == 0, "member", "$1", "instance", "(.*)")`
				tests = append(tests, queryTest(toDead, first, 0), queryTest(ofDead, first, 0))
			default:
				tests = append(tests, queryTest(ofDead, last, 0))
			}
		}
	}
	return tests
}

// A real cluster is healthy and monitored, and then its nodes die one by one, the leader first. Prometheus's own engine
// evaluates every panel and alert on what they exported.
func TestPanelsAndAlertsWithDeadNodes(t *testing.T) {
	promtool := need.Tool(t, "promtool")
	need.Slow(t)
	c := servertest.NewCluster(t, 3)
	c.StartAll()
	testPeriodicChecks(t, promtool, c)
	leader := c.AwaitLeader()
	phases := []scrapes{scrapeWithout(c, justStarted)}
	var dead []string
	kill := func(n *servertest.Node) {
		n.Kill()
		dead = append(dead, n.Name)
		c.Until("the others miss "+n.Name, func() bool { return othersMiss(c, n.Name, len(dead) == 1) })
		phases = append(phases, scrapeWithout(c, justElected))
	}
	kill(leader)
	leader = c.AwaitLeader()
	last := c.Follower(leader)
	kill(leader)
	kill(last)

	down := func(name string) string { return fmt.Sprintf(`alertname="TicketingDown",instance=%q`, name) }
	alerts := [][]string{
		nil,
		{down(dead[0]), fmt.Sprintf(`alertname="TicketingMemberSilent",instance=%q,member=%q`, leader.Name, dead[0])},
		{down(dead[0]), down(dead[1]), fmt.Sprintf(`alertname="TicketingNoLeader",instance=%q`, last.Name), fmt.Sprintf(`alertname="TicketingNotReady",instance=%q`, last.Name)},
		{down(dead[0]), down(dead[1]), down(dead[2])},
	}
	// These two depend on the machine of the test, so they count only for a dead node.
	const firing = `count by (alertname, instance, member) (ALERTS{alertstate="firing"} unless ` +
		`(ALERTS{alertname=~"TicketingShortOfCPU|TicketingDiskNearlyFull"} and on (instance) up == 1))`
	var tests []map[string]any
	for phase, want := range alerts {
		tests = append(tests, panelTests(readDashboard(t), phase, dead[:phase])...)
		for _, after := range []int{6, phaseMinutes - 1} {
			tests = append(tests, queryTest(firing, phase*phaseMinutes+after, 1, want...))
		}
	}
	testRules(t, promtool, "1m", inputSeries(phases), tests)
}

// testRules has promtool evaluate the alerts at each interval, on series with a value for each.
func testRules(t *testing.T, promtool, interval string, input []map[string]string, tests []map[string]any) {
	t.Helper()
	testRulesEvery(t, promtool, interval, interval, input, tests)
}

// testRulesEvery is testRules with an evaluation interval of its own.
func testRulesEvery(t *testing.T, promtool, every, interval string, input []map[string]string, tests []map[string]any) {
	t.Helper()
	rules, err := filepath.Abs(alertsPath)
	if err != nil {
		t.Fatal(err)
	}
	testRuleFile(t, promtool, rules, every, interval, input, tests)
}

// testRuleFile is testRulesEvery for the rules at an absolute path.
func testRuleFile(t *testing.T, promtool, rules, every, interval string, input []map[string]string, tests []map[string]any) {
	t.Helper()
	text, err := json.Marshal(map[string]any{"rule_files": []string{rules}, "evaluation_interval": every, "tests": []map[string]any{
		{"interval": interval, "input_series": input, "promql_expr_test": tests},
	}})
	if err != nil {
		t.Fatal(err)
	}
	file := filepath.Join(t.TempDir(), "rules.json")
	if err := os.WriteFile(file, text, 0o600); err != nil {
		t.Fatal(err)
	}
	if out, err := exec.Command(promtool, "test", "rules", file).CombinedOutput(); err != nil {
		t.Errorf("%v\n%s", err, out)
	}
}

// othersMiss reports whether the running nodes have noticed that a member is dead.
func othersMiss(c *servertest.Cluster, name string, haveQuorum bool) bool {
	now := scrapeCluster(c)
	for _, n := range c.Nodes {
		if !n.Running() {
			continue
		}
		value := func(metric, labels string) string {
			return now[fmt.Sprintf(`ticketing_%s{job="ticketing",instance=%q,%s}`, metric, n.Name, labels)]
		}
		member := fmt.Sprintf("member=%q", name)
		if value("cluster_member_reachable", member) != "0" || value("cluster_member_active", member) == "1" {
			return false
		}
		if (value("ready", "") == "1") != haveQuorum || (value("cluster_leader_known", "") == "1") != haveQuorum {
			return false
		}
	}
	return true
}
