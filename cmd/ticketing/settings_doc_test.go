package main

import (
	"flag"
	"fmt"
	"os"
	"strings"
	"testing"

	"github.com/alecthomas/kong"

	"ticketing.example/server/node"
)

var update = flag.Bool("update", false, "write the settings table into docs/reference/cli.md")

const (
	guidePath  = "../../docs/reference/cli.md"
	tableBegin = "<!-- settings:begin -->\n"
	tableEnd   = "<!-- settings:end -->"
)

func readGuide(t *testing.T) string {
	t.Helper()
	guide, err := os.ReadFile(guidePath)
	if err != nil {
		t.Fatal(err)
	}
	return string(guide)
}

// The guide names every command that --help lists.
func TestCommandsInTheGuide(t *testing.T) {
	guide := readGuide(t)
	for _, command := range shownCommands(model(t)) {
		if !strings.Contains(guide, "`ticketing "+command.Name) {
			t.Errorf("ticketing %s is not in the table of commands in %s", command.Name, guidePath)
		}
	}
}

// The table of settings in the guide is made from the flags themselves.
func TestSettingsTableIsCurrent(t *testing.T) {
	var table strings.Builder
	table.WriteString("| variable | flag | default | allowed | meaning |\n|---|---|---|---|---|\n")
	for _, f := range serveFlags(t) {
		fmt.Fprintf(&table, "| `%s` | `--%s` | %s | %s | %s |\n", f.Envs[0], f.Name, cellDefault(f), f.Tag.Get("range"), f.Help)
	}
	currentTable(t, tableBegin, tableEnd, table.String())
}

// cellDefault is a flag's default as a table has it.
func cellDefault(f *kong.Flag) string {
	switch shown := shownDefault(f.Value); shown {
	case "":
		return "none"
	case f.Default:
		return "`" + shown + "`"
	default:
		return shown
	}
}

// currentTable checks that the guide has this table between two marks, or with
// -update puts it there.
func currentTable(t *testing.T, begin, end, table string) {
	t.Helper()
	before, rest, ok := strings.Cut(readGuide(t), begin)
	current, after, ok2 := strings.Cut(rest, end)
	if !ok || !ok2 {
		t.Fatalf("%s has no %s … %s", guidePath, begin, end)
	}
	if current == table {
		return
	}
	if !*update {
		t.Fatalf("the flags have changed, and a table in %s has not: run go test ./cmd/ticketing -run TableIsCurrent -update", guidePath)
	}
	text := before + begin + table + end + after
	if err := os.WriteFile(guidePath, []byte(text), 0o644); err != nil {
		t.Fatal(err)
	}
}

// The guide's example of how many files a node needs is worked out here.
func TestFilesInTheGuide(t *testing.T) {
	guide := readGuide(t)
	c, err := parse(t, nil)
	if err != nil {
		t.Fatal(err)
	}
	if want := fmt.Sprintf("that is %d.", node.FilesNeeded(int(c.MaxConnections), 1, 0)); !strings.Contains(guide, want) {
		t.Errorf("%s does not say %q", guidePath, want)
	}
	if want := fmt.Sprintf("In a cluster %d more", node.ClusterFiles); !strings.Contains(guide, want) {
		t.Errorf("%s does not say %q", guidePath, want)
	}
}
