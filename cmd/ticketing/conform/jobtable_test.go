package conform

import (
	"fmt"
	"os"
	"strings"
	"testing"
)

func joined[T ~string](words []T, separator string) (text string) {
	for _, word := range words {
		text += separator + string(word)
	}
	return text[len(separator):]
}

func TestThePageHasTheTable(t *testing.T) {
	page, err := os.ReadFile("../../../docs/reference/client-rules.md")
	if err != nil {
		t.Fatal(err)
	}
	results := map[string]string{done: "succeeds", notExecuted: "not executed", indeterminate: "indeterminate", notHeld: "not held"}
	table := "   |---|---|---|---|---|\n"
	for _, row := range transitions {
		line := fmt.Sprintf("| %s | %s | %s | %s | %s |", joined(row.from, ", "), joined(row.events, "; "), results[row.result], row.next, map[bool]string{true: "yes"}[row.signalsStop])
		table += "   " + strings.Join(strings.Fields(line), " ") + "\n"
	}
	if !strings.Contains(string(page), table+"\n") {
		t.Errorf("§9.1 must have this table:\n%s", table)
	}
	_, listed, _ := strings.Cut(string(page), "| name | clients | difference |")
	for _, name := range knownDifferences {
		if !strings.Contains(listed, "| `"+name+"` |") {
			t.Errorf("§9.8 lacks %s", name)
		}
	}
	if n := strings.Count(listed, "\n   | `"); n != len(knownDifferences) {
		t.Errorf("§9.8 has %d differences, and the kit %d", n, len(knownDifferences))
	}
}

func TestEachRowIsPlayed(t *testing.T) {
	played, count := map[string]bool{}, 0
	for _, f := range forms {
		start := model{form: f, state: stateHeld}
		for _, first := range append(start.possibleEvents(), "") {
			for _, s := range sequences(start, first) {
				m := start
				for _, e := range s.events {
					played[fmt.Sprint(m.state, e)] = true
					m, _ = m.after(e)
				}
				count++
			}
		}
	}
	for _, row := range transitions {
		for _, from := range row.from {
			for _, e := range row.events {
				if !played[fmt.Sprint(from, e)] {
					t.Errorf("no sequence has %q in the state %s", e, from)
				}
			}
		}
	}
	t.Logf("%d sequences", count)
}
