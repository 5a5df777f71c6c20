package deploy

import (
	"bytes"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"ticketing.example/internal/test/need"
	"ticketing.example/internal/test/servertest"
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

// Prometheus's tutorial gives its targets a label group.
func TestScrapeJobKeepsTheLabelOfKeyGroups(t *testing.T) {
	prometheus, promtool := need.Tool(t, "prometheus"), need.Tool(t, "promtool")
	t.Parallel()
	s, dir := servertest.Start(t, "KEY_GROUPS=nightly-report"), t.TempDir()
	shipped, err := os.ReadFile("prometheus/prometheus.yml")
	need.Require(t, err)
	config := strings.NewReplacer("127.0.0.1:5280", s.Admin, "#labels: {cluster: prod}", "labels: {group: production}", "15s", "1s").Replace(string(shipped))
	need.Require(t, os.WriteFile(filepath.Join(dir, "prometheus.yml"), []byte(config), 0o600))
	need.Require(t, os.WriteFile(filepath.Join(dir, "alerts.yml"), []byte(readAlerts(t)), 0o600))

	address := servertest.FreeNetwork() + ".1:9090"
	cmd := exec.CommandContext(t.Context(), prometheus, "--config.file=prometheus.yml", "--storage.tsdb.path=data", "--web.listen-address="+address)
	cmd.Dir = dir
	need.Require(t, cmd.Start())
	t.Cleanup(func() { _ = cmd.Wait() })
	var series []byte
	servertest.Until(func() bool {
		series, _ = exec.Command(promtool, "query", "instant", "http://"+address, "ticketing_group_info").Output()
		return bytes.Contains(series, []byte("ticketing_group_info"))
	})
	if want := `{group="nightly-report"`; !bytes.Contains(series, []byte(want)) {
		t.Errorf("Prometheus has the series %q, want one with %s", series, want)
	}
}
