package main

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"ticketing.example/internal/test/need"
)

// TestSample is run by TestParts, as a part.
func TestSample(t *testing.T) {
	outcome := os.Getenv("TEST_SAMPLE")
	if outcome == "" {
		return
	}
	t.Run("passes", func(t *testing.T) { t.Log("quiet") })
	t.Run("is slow", func(t *testing.T) { t.Skip(need.Deferred) })
	t.Run("lacks", func(t *testing.T) { need.Tool(t, "no-such-tool") })
	switch outcome {
	case "fails":
		t.Error("wrong result")
	case "dies":
		t.Log("last words")
		os.Exit(3)
	}
}

func TestParts(t *testing.T) {
	need.Slow(t)
	sample := func(outcome string) string {
		return "TEST_STRICT= TEST_SAMPLE=" + outcome + " go test -json -vet=off -count=1 -run=TestSample ."
	}
	const skip = "TEST_STRICT= ../../../.ci/skip 'no-such-tool is not installed'"
	for name, c := range map[string]struct {
		scripts       []string
		shown, ending string
	}{
		"tests and a linter": {[]string{sample("passes"), "echo quiet"}, "  no-such-tool is not installed: TestSample/lacks\n", "PASS: 3 passed, 0 failed, 1 skipped\n"},
		"one tool for two":   {[]string{sample("passes"), skip}, "installed: TestSample/lacks, b\n", "PASS: 2 passed, 0 failed, 2 skipped\n"},
		"a test fails":       {[]string{sample("fails"), "true"}, "wrong result", "FAIL: 2 passed, 1 failed, 1 skipped\n"},
		"a test never ends":  {[]string{sample("dies")}, "last words", "failed, 1 skipped\n"},
		"a linter fails":     {[]string{"echo bad style; false"}, "bad style", "FAIL: 0 passed, 1 failed, 0 skipped\n"},
		"strict":             {[]string{strings.Replace(skip, "=", "=1", 1)}, "no-such-tool", "FAIL: 0 passed, 1 failed, 0 skipped\n"},
	} {
		t.Run(name, func(t *testing.T) {
			dir, out := t.TempDir(), &strings.Builder{}
			for i, script := range c.scripts {
				if err := run(out, dir, "ab"[i:i+1], []string{"sh", "-c", script}); err != nil {
					t.Fatal(err)
				}
			}
			err, text := sum(out, dir), out.String()
			if (err == nil) != strings.HasPrefix(c.ending, "PASS") || !strings.HasSuffix(text, c.ending) {
				t.Errorf("%v, and the output does not end with %q:\n%s", err, c.ending, text)
			}
			if !strings.Contains(text, c.shown) || strings.Contains(text, "quiet") {
				t.Errorf("want %q and nothing of what has passed:\n%s", c.shown, text)
			}
		})
	}
}

func TestNoSummaryWithoutAllResults(t *testing.T) {
	dir, out := t.TempDir(), &strings.Builder{}
	if sum(out, dir) == nil {
		t.Error("no part has run")
	}
	if err := os.WriteFile(filepath.Join(dir, "killed.log"), nil, 0o644); err != nil {
		t.Fatal(err)
	}
	if sum(out, dir) == nil {
		t.Error("a part was cut short")
	}
}
