package seed

import (
	"os"
	"slices"
	"testing"

	"pgregory.net/rapid"
)

// Every run draws the same, and what failed once.
func TestAll(t *testing.T) {
	if fresh || single != 0 {
		t.Skip("other seeds are asked for")
	}
	t.Chdir(t.TempDir())
	if got := All(t, 3); !slices.Equal(got, []uint64{1, 2, 3}) {
		t.Errorf("without a file: %v", got)
	}
	if err := os.Mkdir("testdata", 0o755); err != nil {
		t.Fatal(err)
	}
	text := "# test and seed\n\nTestAll 17 # why\nTestOther 18\nTestAll 4711\n"
	if err := os.WriteFile(seedsFile, []byte(text), 0o644); err != nil {
		t.Fatal(err)
	}
	if got := All(t, 1); !slices.Equal(got, []uint64{1, 17, 4711}) {
		t.Errorf("with a file: %v", got)
	}
}

// Two property tests in a row draw the same.
func TestRapidDrawsTheSame(t *testing.T) {
	if fresh {
		t.Skip("new seeds are asked for")
	}
	var runs [2][]uint64
	for i := range runs {
		rapid.Check(t, func(t *rapid.T) { runs[i] = append(runs[i], rapid.Uint64().Draw(t, "number")) })
	}
	if !slices.Equal(runs[0], runs[1]) {
		t.Errorf("drawn\n%v\nand\n%v", runs[0], runs[1])
	}
}
