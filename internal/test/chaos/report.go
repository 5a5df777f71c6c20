package chaos

import (
	"bufio"
	"cmp"
	"encoding/json"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"ticketing.example/internal/test/chaos/history"
)

// Report is the result of a run. It is stored as report.json in the run's directory.
type Report struct {
	Seed       uint64
	Calls      int
	Outcomes   map[string]int
	Faults     map[string]int
	PowerCuts  int           // how often a disk lost its unsynced writes
	CutsInFill int           // how often its log then ended in blocks that the node had filled with zeros
	Elections  int           // leader changes that were observed
	Term       uint64        // the last leader's term
	Compared   int           // indexes at which states were compared
	Recovery   time.Duration // the longest outage after all faults were healed
	Gap        time.Duration // the longest time without a grant
	Lateness   time.Duration // see history.Lateness
	Violations []history.Violation
}

// maxPrinted limits the violations in the summary. report.json has them all.
const maxPrinted = 5

// String returns the summary.
func (r *Report) String() string {
	var b strings.Builder
	fmt.Fprintf(&b, "seed        %d\n", r.Seed)
	fmt.Fprintf(&b, "calls       %d: %s\n", r.Calls, counts(r.Outcomes))
	fmt.Fprintf(&b, "faults      %s\n", counts(r.Faults))
	fmt.Fprintf(&b, "power cuts  %d of a disk, %d of them with zeros written ahead of the log\n", r.PowerCuts, r.CutsInFill)
	fmt.Fprintf(&b, "leaders     %d, the last in term %d\n", r.Elections, r.Term)
	fmt.Fprintf(&b, "states      compared at %d indexes\n", r.Compared)
	fmt.Fprintf(&b, "recovery    %v at most, after all faults were healed\n", r.Recovery.Round(time.Millisecond))
	fmt.Fprintf(&b, "no grant    for %v at most\n", r.Gap.Round(time.Millisecond))
	fmt.Fprintf(&b, "lateness    %v at most: a client's expiry time beyond the latest possible one on the server\n", r.Lateness.Round(time.Microsecond))
	fmt.Fprintf(&b, "violations  %d\n", len(r.Violations))
	for i := range r.Violations[:min(maxPrinted, len(r.Violations))] {
		fmt.Fprintf(&b, "  %v", &r.Violations[i])
	}
	return b.String()
}

// counts formats the entries of m, largest first.
func counts(m map[string]int) string {
	var parts []string
	for _, name := range slices.SortedFunc(maps.Keys(m), func(a, b string) int {
		return cmp.Or(cmp.Compare(m[b], m[a]), strings.Compare(a, b))
	}) {
		parts = append(parts, fmt.Sprintf("%d %s", m[name], name))
	}
	return strings.Join(parts, ", ")
}

// write stores the report in dir and, if withHistory is set, the calls as JSON lines.
func (r *Report) write(dir string, ops []history.Op, withHistory bool) error {
	text, err := json.MarshalIndent(r, "", "  ")
	if err != nil {
		return err
	}
	if err := os.WriteFile(filepath.Join(dir, "report.json"), append(text, '\n'), 0o644); err != nil || !withHistory {
		return err
	}
	f, err := os.Create(filepath.Join(dir, "history.jsonl"))
	if err != nil {
		return err
	}
	defer f.Close()
	out := bufio.NewWriter(f)
	lines := json.NewEncoder(out)
	for i := range ops {
		if err := lines.Encode(&ops[i]); err != nil {
			return err
		}
	}
	return out.Flush()
}

// ReadReport reads the report of the run in dir.
func ReadReport(dir string) (*Report, error) {
	text, err := os.ReadFile(filepath.Join(dir, "report.json"))
	if err != nil {
		return nil, err
	}
	r := &Report{}
	return r, json.Unmarshal(text, r)
}

// longestGap is the longest time between two grants.
func longestGap(ops []history.Op) (most time.Duration) {
	var grants []history.Instant
	for i := range ops {
		if ops[i].Outcome == history.Granted {
			grants = append(grants, ops[i].Return)
		}
	}
	slices.Sort(grants)
	for i := 1; i < len(grants); i++ {
		most = max(most, grants[i].Sub(grants[i-1]))
	}
	return most
}

// stateRefusalText is part of the last log line of a leader whose records the replicated state has rejected.
const stateRefusalText = "decided what the state of the cluster does not allow"

// crashes returns the lines of a log file that show a panic, a data race or a rejected record.
func crashes(path string) (lines []string) {
	f, err := os.Open(path)
	if err != nil {
		return nil
	}
	defer f.Close()
	scan := bufio.NewScanner(f)
	for scan.Scan() {
		line := scan.Text()
		for _, bad := range []string{"panic:", "panic while", "panicked", "fatal error:", "DATA RACE", stateRefusalText} {
			if strings.Contains(line, bad) {
				lines = append(lines, line)
			}
		}
	}
	return lines
}
