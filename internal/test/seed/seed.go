// Package seed provides the seeds of randomized tests. By default every run uses the
// same seeds, so that results are repeatable. The environment can ask for others, as
// `make fuzz` does:
//
//	SEED=n    that seed alone
//	SEED=new  new seeds
//
// Add a seed that has failed to testdata/seeds of its package, on a line with the
// test's name. Every later run then includes it.
//
// Importing this package also fixes the seed of property tests that use rapid, which
// keep their failures in testdata/rapid.
package seed

import (
	"flag"
	"fmt"
	"math/rand/v2"
	"os"
	"strconv"
	"strings"
	"testing"

	_ "pgregory.net/rapid" // registers the flag that init sets
)

const (
	variable  = "SEED"
	seedsFile = "testdata/seeds"
)

// fresh is true for SEED=new, and single is n for SEED=n. Without SEED, both are zero.
var fresh, single = func() (bool, uint64) {
	switch text := os.Getenv(variable); text {
	case "":
		return false, 0
	case "new":
		return true, 0
	default:
		n, err := strconv.ParseUint(text, 10, 64)
		if err != nil || n == 0 {
			panic(fmt.Sprintf("%s is %q: must be a number from 1, or new", variable, text))
		}
		return false, n
	}
}()

func init() {
	if os.Getenv("RAPID_SEED") == "" && !fresh {
		if err := flag.Set("rapid.seed", strconv.FormatUint(max(single, 1), 10)); err != nil {
			panic(err)
		}
	}
}

// All returns the seeds for a test: 1..n, or n random ones with SEED=new, followed by
// those in testdata/seeds. With SEED set to a number, it returns only that one.
func All(t testing.TB, n int) (seeds []uint64) {
	t.Helper()
	if single != 0 {
		return []uint64{single}
	}
	for i := range n {
		if fresh {
			seeds = append(seeds, rand.Uint64N(1<<53)+1)
		} else {
			seeds = append(seeds, uint64(i+1))
		}
	}
	return append(seeds, savedSeeds(t)...)
}

// savedSeeds returns the test's entries in testdata/seeds.
func savedSeeds(t testing.TB) (seeds []uint64) {
	t.Helper()
	text, err := os.ReadFile(seedsFile)
	if os.IsNotExist(err) {
		return nil
	}
	if err != nil {
		t.Fatal(err)
	}
	test, _, _ := strings.Cut(t.Name(), "/")
	for line := range strings.Lines(string(text)) {
		line, _, _ = strings.Cut(line, "#")
		fields := strings.Fields(line)
		if len(fields) == 0 {
			continue
		}
		if len(fields) != 2 {
			t.Fatalf("%s: %q, want the name of a test and a seed", seedsFile, line)
		}
		seed, err := strconv.ParseUint(fields[1], 10, 64)
		if err != nil {
			t.Fatalf("%s: %v", seedsFile, err)
		}
		if fields[0] == test {
			seeds = append(seeds, seed)
		}
	}
	return seeds
}

// Each runs a subtest for each seed of [All], and stops at the first failure with [Advice].
func Each(t *testing.T, n int, run func(t *testing.T, seed uint64)) {
	t.Helper()
	for _, seed := range All(t, n) {
		t.Run(fmt.Sprint("seed=", seed), func(t *testing.T) { run(t, seed) })
		if t.Failed() {
			t.Fatal(Advice(t, seed))
		}
	}
}

// Advice says how to repeat a failure and how to keep it.
func Advice(t testing.TB, seed uint64) string {
	test, _, _ := strings.Cut(t.Name(), "/")
	return fmt.Sprintf("again with %s=%d go test -run '^%s$'; add the line %q to %s", variable, seed, test, fmt.Sprint(test, " ", seed), seedsFile)
}
