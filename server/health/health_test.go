package health

import (
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"testing"

	"ticketing.example/internal/api"
	"ticketing.example/internal/replica"
)

var update = flag.Bool("update", false, "write the present verdicts into testdata")

func read(t *testing.T, path string) string {
	t.Helper()
	text, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

// A story in testdata has a title, lines that change a world, "--", and the verdict.
func TestStories(t *testing.T) {
	files, _ := filepath.Glob("testdata/*.txt")
	var verdicts strings.Builder
	for _, file := range files {
		var updated []string
		for story := range strings.SplitSeq(strings.TrimSpace(read(t, file)), "\n\n") {
			given, want, _ := strings.Cut(story, "\n--\n")
			w := newWorld(t)
			for _, line := range strings.Split(given, "\n")[1:] {
				w.apply(line)
			}
			got := render(w.judge())
			if got != want && !*update {
				t.Errorf("%s:\n%s\n-- but the verdict is:\n%s", file, story, got)
			}
			verdicts.WriteString(got)
			updated = append(updated, given+"\n--\n"+got+"\n")
		}
		if *update {
			if err := os.WriteFile(file, []byte(strings.Join(updated, "\n")), 0o644); err != nil {
				t.Fatal(err)
			}
		}
	}
	for _, c := range codes {
		if !strings.Contains(verdicts.String(), " "+c.name+" [") {
			t.Errorf("no story has a finding %q", c.name)
		}
	}
}

func render(h *api.Health) string {
	lines := []string{fmt.Sprintf("%s, %d may stop: %s", h.Verdict, h.MayStop, h.Summary)}
	for _, f := range h.Findings {
		lines = append(lines, fmt.Sprintf("  %s %s [%s] %s", f.Severity, f.Code, strings.TrimSpace(f.Member+" "+f.Peer), f.Text))
	}
	return strings.Join(lines, "\n")
}

// expressionOf returns the start of an alert's rule, up to the end of its expression, which may be a block.
func expressionOf(rules, alert string) string {
	return regexp.MustCompile(`alert: Ticketing` + alert + `\n +expr: .*(\n {10}.*)*`).FindString(rules)
}

// The manual's table gives each code a cure and its alerts. An alert that reads the findings must select that code.
func TestEachCodeHasACureAndAnAlert(t *testing.T) {
	page, rules := read(t, "../../docs/reference/health.md"), read(t, "../../deploy/prometheus/alerts.yml")
	for i, c := range codes {
		row := regexp.MustCompile(`(?m)^\| \[.` + c.name + `.\]\(\S+#\S+\) \|.*\|(.*)\|$`).FindStringSubmatch(page)
		if row == nil {
			t.Errorf("the table lacks %s, or the link to its cure", c.name)
			continue
		}
		alerts := regexp.MustCompile(`\w+`).FindAllString(row[1], -1)
		if len(alerts) == 0 && code(i) != volatile { // which is always a note
			t.Errorf("no alert covers %s", c.name)
		}
		for _, alert := range alerts {
			expr := expressionOf(rules, alert)
			trigger, _, _ := strings.Cut(expr, " unless ")
			selectsCode := regexp.MustCompile(`["|]` + c.name + `["|]`).MatchString(trigger)
			if expr == "" || strings.Contains(trigger, "health_findings") && !selectsCode {
				t.Errorf("Ticketing%s does not cover %s", alert, c.name)
			}
		}
	}
}

// Each limit of these alerts is a threshold of the judge.
func TestAlertsHaveTheSameThresholds(t *testing.T) {
	// sustained is how long a figure must be high to become a typical one, and so a warning.
	const sustained = replica.VitalsWindow / 2
	rules := read(t, "../../deploy/prometheus/alerts.yml")
	for alert, want := range map[string][]float64{
		"DiskStalls":     {sustained.Seconds(), sustained.Seconds()},
		"MemberSilent":   {sustained.Seconds(), sustained.Seconds()},
		"SlowDisk":       {slowWriteSeconds},
		"SlowCommits":    {slowCommitSeconds, plannedRoundTripSeconds},
		"ShortOfCPU":     {longCPUWaitSeconds},
		"DiskNearlyFull": {lowDiskBytes, lowDiskFraction},
	} {
		expr := expressionOf(rules, alert)
		var got []float64
		for _, comparison := range regexp.MustCompile(`(?:[<>]=?|,) (\d[\d.e]*)`).FindAllStringSubmatch(expr, -1) {
			limit, err := strconv.ParseFloat(comparison[1], 64)
			if err != nil {
				t.Fatal(err)
			}
			got = append(got, limit)
		}
		if fmt.Sprint(got) != fmt.Sprint(want) {
			t.Errorf("Ticketing%s compares with %v, and thresholds.go has %v", alert, got, want)
		}
	}
}

func TestADeadMemberNeedsNoWitness(t *testing.T) {
	w := newWorld(t)
	w.apply("cluster 5")
	w.apply("n1,n2,n3,n4 > n5 silent_seconds=60")
	if names := Witnesses(w.statusOf("n1")); names != nil {
		t.Errorf("%v are asked, but know no more", names)
	}
}

// Scripts may wait for the state "healthy".
func TestAVolatileMemberStaysHealthy(t *testing.T) {
	w := newWorld(t)
	w.apply("cluster 3")
	w.apply("n2 vitals.volatile=overlay")
	h := Judge(w.statusOf("n1"))
	if len(h.Findings) != 1 {
		t.Errorf("the findings are %+v, want exactly one", h.Findings)
	}
	m := h.Members[1]
	if want := "healthy"; m.State != want {
		t.Errorf("n2's state is %q, want %q", m.State, want)
	}
	if m.Severity != api.OK {
		t.Errorf("n2's severity is %q, want %q", m.Severity, api.OK)
	}
}
