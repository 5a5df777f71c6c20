package main

import (
	"os/exec"
	"regexp"
	"strings"
	"testing"

	"ticketing.example/internal/test/need"
)

// The manual page has every command and flag that --help has, with its text,
// and man shows it without a warning.
func TestManualPage(t *testing.T) {
	t.Parallel()
	source, err := exec.Command("ticketing", "man").Output()
	if err != nil {
		t.Fatal(err)
	}
	if version, _ := exec.Command(need.Tool(t, "man"), "--version").Output(); !strings.HasPrefix(string(version), "man ") {
		need.Missing(t, "no man here") // some containers have only a stub of man
	}
	cmd := exec.Command("man", "--warnings", "-E", "ascii", "-l", "-")
	cmd.Stdin = strings.NewReader(string(source))
	cmd.Env = append(cmd.Environ(), "MANWIDTH=1000", "MAN_KEEP_FORMATTING=", "TERM=dumb", "LC_ALL=C")
	var warnings strings.Builder
	cmd.Stderr = &warnings
	page, err := cmd.Output()
	if err != nil || warnings.Len() > 0 {
		t.Fatalf("man: %v\n%s", err, &warnings)
	}
	shown := oneSpace(string(page))
	if !strings.Contains(shown, "/usr/share/doc/ticketing") {
		t.Error("the page does not say where the manual is")
	}
	parser, err := newParser(&cli{}, &process{})
	if err != nil {
		t.Fatal(err)
	}
	texts := 0
	for _, command := range parser.Model.Leaves(true) {
		want := []string{"ticketing " + command.Summary(), command.Help}
		for _, flag := range command.Flags {
			want = append(want, flag.String()+" "+helpText(flag.Value))
		}
		for _, text := range want {
			texts++
			if !strings.Contains(shown, oneSpace(text)) {
				t.Errorf("the page does not have %q", text)
			}
		}
	}
	if texts < 100 {
		t.Errorf("%d texts", texts)
	}
}

func oneSpace(text string) string {
	return regexp.MustCompile(`\s+`).ReplaceAllString(text, " ")
}
