package main

import (
	"cmp"
	"encoding/json"
	"fmt"
	"strings"

	"ticketing.example/internal/test/need"
)

// result counts the tests and subtests of a part (a make target; see main.go). Tests that are deferred to make
// test-all do not count.
type result struct {
	Passed, Failed, Skipped int
	Missing                 map[string][]string // the skipped tests, by what the machine lacks
}

func (r result) String() string {
	return fmt.Sprintf("%d passed, %d failed, %d skipped", r.Passed, r.Failed, r.Skipped)
}

func (r *result) add(other result) {
	r.Passed += other.Passed
	r.Failed += other.Failed
	r.Skipped += other.Skipped
	for reason, tests := range other.Missing {
		r.Missing[reason] = append(r.Missing[reason], tests...)
	}
}

// skip counts a skipped test, given its output.
func (r *result) skip(test, output string) {
	if strings.Contains(output, need.Deferred) {
		return
	}
	r.Skipped++
	if _, rest, ok := strings.Cut(output, need.Lacking); ok {
		reason, _, _ := strings.Cut(rest, "\n")
		r.Missing[reason] = append(r.Missing[reason], test)
	}
}

// event is a line of go test -json. Without Test, it is about the package.
type event struct{ Action, Package, Test, Output string }

// transcript is the output of one test or package.
type transcript struct {
	strings.Builder
	passedOrSkipped bool // the test passed or was skipped
}

// parse counts the tests in a part's output. The returned log has the lines that are not test events, and
// the output of each test that failed or never finished.
func parse(part, output string, failed bool) (r result, log string) {
	r.Missing = map[string][]string{}
	var inOrder []*transcript
	byTest := map[[2]string]*transcript{}
	for line := range strings.Lines(output) {
		var e event
		if json.Unmarshal([]byte(line), &e) != nil || e.Action == "" {
			e = event{Output: line}
			if strings.HasPrefix(line, need.Lacking) { // the script .ci/skip prints such lines
				r.skip(part, line)
			}
		}
		key := [2]string{e.Package, e.Test}
		t := byTest[key]
		if t == nil || e.Action == "run" || e.Action == "start" { // a part may run a package twice
			t = &transcript{}
			byTest[key], inOrder = t, append(inOrder, t)
		}
		if !strings.HasPrefix(e.Output, "=== ") {
			t.WriteString(e.Output)
		}
		t.passedOrSkipped = t.passedOrSkipped || e.Action == "pass" || e.Action == "skip"
		switch {
		case e.Test == "":
		case e.Action == "pass":
			r.Passed++
		case e.Action == "fail":
			r.Failed++
		case e.Action == "skip":
			r.skip(e.Test, t.String())
		}
	}
	if failed {
		r.Failed = cmp.Or(r.Failed, 1)
	} else if r.Passed+r.Skipped == 0 {
		r.Passed = 1
	}
	var failures strings.Builder
	for _, t := range inOrder {
		if !t.passedOrSkipped {
			failures.WriteString(t.String())
		}
	}
	return r, failures.String()
}
