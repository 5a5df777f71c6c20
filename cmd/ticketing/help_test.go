package main

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// printed runs a command line, and returns its output and exit code.
func printed(t *testing.T, line string) (string, int) {
	t.Helper()
	var out strings.Builder
	p := &process{stdout: &out, stderr: &out, environ: []string{"AUTH_SECRET_FILE=/no/such/file"}} // so none connects or listens
	code := p.main(t.Context(), strings.Fields(line))
	return out.String(), code
}

func TestHelpCommand(t *testing.T) {
	t.Parallel()
	touched := filepath.Join(t.TempDir(), "touched")
	for line, command := range map[string]string{
		"help":                            "",
		"help help":                       "help",
		"help lock":                       "lock",
		"help lock k -- touch " + touched: "lock",
		"help lock k touch " + touched:    "lock",
		"help lock --wait=x":              "lock",
		"help serve":                      "serve",
		"help health":                     "health",
		"help cluster":                    "cluster",
		"help cluster add n4":             "cluster add",
		"help keys":                       "keys",
		"help keys some-key":              "keys",
		"help keys free some-key":         "keys free",
	} {
		want, _ := printed(t, command+" --help")
		if got, code := printed(t, line); got != want || code != exitOK || !strings.HasPrefix(got, "Usage: ticketing "+command) {
			t.Errorf("%s: exit %d:\n%s\nwant\n%s", line, code, got, want)
		}
	}
	if _, err := os.Stat(touched); err == nil {
		t.Error("help ran a command")
	}
	want := "ticketing: unknown command \"lokc\"; ticketing --help lists them\n"
	if got, code := printed(t, "help lokc"); got != want || code != exitSetting {
		t.Errorf("help lokc: exit %d: %s", code, got)
	}
}

func TestCompletionHelpHasALinePerShell(t *testing.T) {
	t.Parallel()
	help, _ := printed(t, "completion --help")
	for _, shell := range []string{"bash", "zsh", "fish"} {
		if !strings.Contains(help, "\n    "+shell+": ") {
			t.Errorf("no line for %s:\n%s", shell, help)
		}
	}
}
