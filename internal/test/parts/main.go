// Command parts runs one part of make test or make test-all (a make target, such as race), or sums up all parts.
//
//	parts run DIR NAME COMMAND ARG...   stores the command's output in DIR; prints a summary line, and the log on failure
//	parts sum DIR                       prints the skips and the totals, and exits 1 if a part has failed
//
// A part's tests are those that go test -json reports. A part without any, such as a linter, counts as one test.
package main

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"ticketing.example/internal/test/need"
)

var errFailed = errors.New("a part has failed")

func main() {
	err := errors.New("usage: parts run DIR NAME COMMAND ARG..., or parts sum DIR")
	switch args := os.Args[1:]; {
	case len(args) >= 4 && args[0] == "run":
		err = run(os.Stdout, args[1], args[2], args[3:])
	case len(args) == 2 && args[0] == "sum":
		err = sum(os.Stdout, args[1])
	}
	if err == nil {
		return
	}
	if err != errFailed {
		fmt.Fprintln(os.Stderr, "parts:", err)
	}
	os.Exit(1)
}

// run returns no error if the part fails, so that make goes on to the other parts and to sum.
func run(out io.Writer, dir, name string, command []string) error {
	path := filepath.Join(dir, strings.ReplaceAll(name, "/", "-"))
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return err
	}
	log, err := os.Create(path + ".log") // not a pipe, which a leftover process could keep open
	if err != nil {
		return err
	}
	defer log.Close()
	began := time.Now()
	cmd := exec.Command(command[0], command[1:]...)
	cmd.Env = append(os.Environ(), fmt.Sprint(need.RunVariable, "=", began.UnixNano()))
	cmd.Stdout, cmd.Stderr = log, log
	if err := cmd.Start(); err != nil {
		return err
	}
	failure := cmd.Wait()
	output, err := os.ReadFile(log.Name())
	if err != nil {
		return err
	}

	r, failures := parse(name, string(output), failure != nil)
	cpu := cmd.ProcessState.UserTime() + cmd.ProcessState.SystemTime()
	line := fmt.Sprintf("%-22s %4.0f s, CPU %4.0f s  %v", name, time.Since(began).Seconds(), cpu.Seconds(), r)
	if r.Failed == 0 {
		fmt.Fprintln(out, "ok   ", line)
	} else {
		fmt.Fprintf(out, "%s%s: %v\nFAIL  %s\n", failures, name, failure, line)
	}
	encoded, err := json.Marshal(r)
	if err != nil {
		return err
	}
	return os.WriteFile(path+".json", encoded, 0o644)
}

func sum(out io.Writer, dir string) error {
	paths, _ := filepath.Glob(filepath.Join(dir, "*.log")) // an interrupted part has a .log but no .json
	if len(paths) == 0 {
		return fmt.Errorf("no part has run in %s", dir)
	}
	total := result{Missing: map[string][]string{}}
	for _, path := range paths {
		encoded, err := os.ReadFile(strings.TrimSuffix(path, ".log") + ".json")
		if err != nil {
			return err
		}
		var r result
		if err := json.Unmarshal(encoded, &r); err != nil {
			return err
		}
		total.add(r)
	}
	if len(total.Missing) > 0 {
		fmt.Fprintln(out, "Skipped for lack of a tool or a privilege (see CONTRIBUTING.md):")
	}
	for _, reason := range slices.Sorted(maps.Keys(total.Missing)) {
		fmt.Fprintf(out, "  %s: %s\n", reason, abridge(total.Missing[reason]))
	}
	if total.Failed > 0 {
		fmt.Fprintln(out, "FAIL:", total)
		return errFailed
	}
	fmt.Fprintln(out, "PASS:", total)
	return nil
}

func abridge(tests []string) string {
	const shown = 3
	tests = slices.Compact(slices.Sorted(slices.Values(tests)))
	if len(tests) <= shown {
		return strings.Join(tests, ", ")
	}
	return fmt.Sprintf("%s and %d more", strings.Join(tests[:shown], ", "), len(tests)-shown)
}
