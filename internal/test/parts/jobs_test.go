package main

import (
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"ticketing.example/internal/test/need"
)

const root = "../../.."

// testAll runs make test-all with a selection of parts, each of which only prints its name.
// The variables, such as SUMMARY=false, replace the Makefile's.
func testAll(t *testing.T, selection string, variables ...string) (output string, err error) {
	t.Helper()
	for _, makefile := range []string{root + "/Makefile", "parts.mk"} {
		if _, err := os.Stat(makefile); err != nil { // the go command then knows that the result depends on it
			t.Fatal(err)
		}
	}
	cmd := exec.Command(need.Tool(t, "make"), "-C", root, "test-all", "PARTS="+selection,
		"RESULTS="+t.TempDir(), `RUN_PART=sh -c 'echo part $$0'`, "SUMMARY=true")
	cmd.Args = append(cmd.Args, variables...)
	cmd.Env = append(os.Environ(), "MAKEFLAGS=") // those of the make that runs this test
	out, err := cmd.CombinedOutput()
	return string(out), err
}

func selectedParts(t *testing.T, selection string) (parts []string) {
	t.Helper()
	output, err := testAll(t, selection)
	if err != nil {
		t.Fatalf("make test-all PARTS=%q: %v\n%s", selection, err, output)
	}
	for line := range strings.Lines(output) {
		if part, ok := strings.CutPrefix(strings.TrimSpace(line), "part "); ok {
			parts = append(parts, part)
		}
	}
	return parts
}

func TestTheJobsOfCIRunEachPartOnce(t *testing.T) {
	workflow, err := os.ReadFile(root + "/.github/workflows/ci.yml")
	if err != nil {
		t.Fatal(err)
	}
	if want := " .ci/run ${{ matrix.parts }}"; !strings.Contains(string(workflow), want) {
		t.Errorf("ci.yml has no step with %q", want)
	}
	var got []string
	for _, job := range regexp.MustCompile(`(?m)^ +parts: (.+)$`).FindAllStringSubmatch(string(workflow), -1) {
		got = append(got, selectedParts(t, job[1])...)
	}
	want := selectedParts(t, "")
	if !slices.Contains(want, "race") {
		t.Fatalf("make test-all runs %q, want race among them", want)
	}
	slices.Sort(got)
	slices.Sort(want)
	if !slices.Equal(got, want) {
		t.Errorf("the jobs run %q, want the parts of make test-all, %q", got, want)
	}
}

func TestAPartRunsAlone(t *testing.T) {
	if got, want := selectedParts(t, "portable"), []string{"portable"}; !slices.Equal(got, want) {
		t.Errorf("the parts are %q, want %q", got, want)
	}
}

func TestAnUnknownPartIsRefused(t *testing.T) {
	output, err := testAll(t, "race gaurd")
	if want := "PARTS has gaurd, must be some of: quick"; err == nil || !strings.Contains(output, want) {
		t.Errorf("the error is %v and the output %q, want a failure with %q", err, output, want)
	}
}

// A job that names a part which no group runs would pass without it.
func TestEachKnownPartRuns(t *testing.T) {
	refusal, _ := testAll(t, "unknown")
	known := regexp.MustCompile(`must be some of: ([^.]+)`).FindStringSubmatch(refusal)
	if known == nil {
		t.Fatalf("the output is %q, want a list of the parts", refusal)
	}
	got := selectedParts(t, "")
	for part := range strings.FieldsSeq(known[1]) {
		if !slices.Contains(got, part) {
			t.Errorf("make test-all runs %q, want %s among them", got, part)
		}
	}
}

// A part that fails does not stop make, so only the summary can fail a job.
func TestAFailedSummaryFailsTestAll(t *testing.T) {
	if output, err := testAll(t, "race", "SUMMARY=false"); err == nil {
		t.Errorf("make test-all has passed, want a failure:\n%s", output)
	}
}

func TestAJobRunsAllItsPartsStrictly(t *testing.T) {
	const script = root + "/.ci/run"
	if _, err := os.Stat(script); err != nil { // the go command then knows that the result depends on it
		t.Fatal(err)
	}
	const mockMake = "#!/bin/sh\n" + `echo "TEST_STRICT=$TEST_STRICT make $1 [$2]"`
	dir := t.TempDir()
	if err := os.WriteFile(filepath.Join(dir, "make"), []byte(mockMake), 0o755); err != nil {
		t.Fatal(err)
	}
	cmd := exec.Command(need.Tool(t, "bash"), script, "race", "lint/%")
	cmd.Env = append(os.Environ(), "PATH="+dir+":"+os.Getenv("PATH"), "TEST_STRICT=")
	output, err := cmd.CombinedOutput()
	if err != nil {
		t.Fatalf(".ci/run: %v\n%s", err, output)
	}
	if want := "TEST_STRICT=1 make test-all [PARTS=race lint/%]\n"; !strings.HasSuffix(string(output), want) {
		t.Errorf(".ci/run has run %q, want %q last", output, want)
	}
}
