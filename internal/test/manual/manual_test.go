package manual

import "testing"

func TestMatches(t *testing.T) {
	const shown = "held keys: 2\n\n...\nk  4m8s  10.0.0.1:5225  1798327336932186873  2026-12-26 23:22:19\n"
	const row = "k 100ms 127.0.0.1:1 250550867114384 2027-01-01 00:00:00\n"
	for printed, want := range map[string]bool{
		"held keys: 2\n" + row:                    true,
		"held keys: 2\nKEY\nLEFT\n" + row:         true,
		"held keys: 3\n" + row:                    false,
		"warning\nheld keys: 2\n" + row:           false,
		"held keys: 2\n" + row + "more\n":         false,
		"held keys: 2\nk 1s 127.0.0.1:1 gone 1\n": false,
		"held keys: 2\n":                          false,
	} {
		if Matches(shown, printed) != want {
			t.Errorf("%q: want %v", printed, want)
		}
	}
	if !Matches(shown, "held keys: 3\n"+row, `keys: \d+`) {
		t.Error("an ignored figure must not matter")
	}
}
