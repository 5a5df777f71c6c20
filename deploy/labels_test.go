package deploy

import (
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"testing"

	"ticketing.example/internal/test/need"
)

// Alertmanager routes by the labels of a target. Every alert fires in alerts_test.yml (TestAlerts), so this test runs
// that file with two more labels on each series, and expects them on each alert.
func TestAlertsKeepTargetLabels(t *testing.T) {
	promtool := need.Tool(t, "promtool")
	tests, err := os.ReadFile(alertTestsPath)
	if err != nil {
		t.Fatal(err)
	}
	rules, err := filepath.Abs(alertsPath)
	if err != nil {
		t.Fatal(err)
	}
	for pattern, replacement := range map[string]string{
		`series: '\w+\{`: `${0}namespace="locks", team="core", `,
		`exp_labels: \{`: `${0}namespace: locks, team: core, `,
		`rule_files: .*`: `rule_files: ['` + rules + `']`,
	} {
		tests = regexp.MustCompile(pattern).ReplaceAll(tests, []byte(replacement))
	}
	file := filepath.Join(t.TempDir(), "labels.yml")
	if err := os.WriteFile(file, tests, 0o600); err != nil {
		t.Fatal(err)
	}
	if out, err := exec.Command(promtool, "test", "rules", file).CombinedOutput(); err != nil {
		t.Errorf("%v\n%s", err, out)
	}
}
