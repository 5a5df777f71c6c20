package rules

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

// Each alert names a section of the manual.
func TestRunbooks(t *testing.T) {
	text, err := os.ReadFile(filepath.Join(root, "deploy/prometheus/alerts.yml"))
	if err != nil {
		t.Fatal(err)
	}
	rules := strings.Split(string(text), "- alert: ")[1:]
	if len(rules) == 0 {
		t.Fatal("no alerts")
	}
	for _, rule := range rules {
		name, _, _ := strings.Cut(rule, "\n")
		runbook := regexp.MustCompile(`runbook: "(docs/[\w/-]+\.md#[\w-]+)"`).FindStringSubmatch(rule)
		if runbook == nil {
			t.Errorf("%s has no runbook of the form docs/PAGE.md#SECTION", name)
		} else if brokenLinks("README.md", "[]("+runbook[1]+")") != nil {
			t.Errorf("%s: %s leads nowhere", name, runbook[1])
		}
	}
}
