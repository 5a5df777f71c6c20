package sim

import (
	"encoding/json"
	"flag"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"ticketing.example/internal/test/need"
)

var onlyViolation = flag.String("violation", "", "report only violations with this text")

// An omission takes one guard out of a source file below cluster.
type omission struct{ file, old, new string }

const (
	durableGo = "core/durable.go"
	badDiskGo = "core/baddisk.go"
	policyGo  = "internal/leadership/policy.go"
	backlogGo = "internal/backlog/backlog.go"
)

var applyAtOnce = omission{durableGo, "changesAnyMember(e) && e.GetIndex() > c.backlog.Durable().Commit", "false"}

// A guard is a rule, with the violation that it prevents.
type guard struct {
	name, violation string
	omission
}

var availabilityGuards = []guard{
	{"a leader with late proofs resigns", "the leader confirms nothing",
		omission{policyGo, "s.UnprovenFor >= maxUnproven", "false"}},
	{"a removed node goes on voting", "no node leads",
		omission{"internal/removal/removal.go", "waited >= MaxWait", "true"}},
	{"a member bridges a cut link", "serves only other sites",
		omission{policyGo, "v.bridgesFor(now) >= minBridged", "false"}},
}

var changeGuards = []guard{
	{"pre-votes tell the commit index", "no node leads",
		omission{"core/step.go", "c.learnCommit(m)", ""}},
}

var diskGuards = []guard{
	{"an acknowledgement waits for the sync", "acknowledges entry",
		omission{durableGo, "if !c.backlog.Hold(m) {", "if m.GetTo() != c.id || !c.backlog.Hold(m) {"}},
	{"the leader's own one waits too", "which is on",
		omission{durableGo, "if !c.backlog.Hold(m) {", "if m.GetTo() == c.id && !isGrantedVote(m) || !c.backlog.Hold(m) {"}},
	{"a candidate waits for its own vote", "MsgApp of term",
		omission{"core/step.go", "if c.maybeHoldVote(m) {", "if false {"}},
	{"a request for votes waits for its log", "campaigns with entry",
		omission{durableGo, "return logIsDurable || !c.backlog.Hold(m)", "return true"}},
	{"a change waits, or a node falls two behind", "campaigns two changes", applyAtOnce},
	{"a change waits, or a promotion is hidden", "successor that cannot lead", applyAtOnce},
	{"no commit beyond the disk is announced", "old copy",
		omission{durableGo, "min(c.backlog.Durable().Index, c.machine.Index())", "c.machine.Index()"}},
	{"nor that of a waiting change", "a crash would undo",
		omission{durableGo, "min(c.backlog.Durable().Index, c.machine.Index())", "c.backlog.Durable().Index"}},
	{"a restart raises the commit index", "starts two changes",
		omission{durableGo, "if previous == 0 {", "if true {"}},
	{"an elected node leaves the clock alone", "advances the clock",
		omission{"core/clock.go", "if c.role != Leading {", "if false {"}},
	{"a lagging leader hands over", "no grant",
		omission{policyGo, "!s.Settled || !s.isQuorum(len(ahead))", "true"}},
	{"or else it yields", "no grant",
		omission{badDiskGo, "c.disk.suspendsForLag && c.isDiskLagging()", "false"}},
	{"it also lags if a change waits", "no grant",
		omission{badDiskGo, " || c.applyWaits())", ")"}},
	{"a suspended node pauses its timeouts", "leader has changed",
		omission{"core/core.go", "!c.isSuspended() && !c.electionWaitsForDisk()", "!c.electionWaitsForDisk()"}},
	{"a suspended node hears heartbeats", "sends clients",
		omission{badDiskGo, "return m.GetType() == raftpb.MsgHeartbeat", "return false"}},
	{"a snapshot is a write of its own", "behind a snapshot",
		omission{backlogGo, " && waiting[len(waiting)-1].Snapshot == nil", ""}},
	{"an own snapshot follows its commit index", "beyond the commit index",
		omission{backlogGo, "AfterSync(f func()) {\n\tq.QueueHardState()", "AfterSync(f func()) {"}},
}

// Without any one guard, a random schedule fails, and for the reason that the guard exists.
func TestGuardsAreNeeded(t *testing.T) {
	need.Slow(t)
	wantNeeded(t, "TestAvailability", availabilityGuards)
	wantNeeded(t, "TestOneChange", changeGuards)
	wantNeeded(t, "TestBadDisks", diskGuards)
}

func wantNeeded(t *testing.T, test string, guards []guard) {
	for _, guard := range guards {
		t.Run(guard.name, func(t *testing.T) {
			cmd := exec.Command("go", "test", "-vet=off", "-overlay", guard.overlay(t), "-run", "^"+test+"$", ".", "-violation", guard.violation)
			cmd.Env = append(os.Environ(), "TEST_ALL=1", "SEED=")
			out, _ := cmd.CombinedOutput()
			found := regexp.MustCompile(`seed \d+: .*`).FindString(string(out))
			if !strings.Contains(found, guard.violation) {
				t.Fatalf("want a violation with %q, got:\n%s", guard.violation, out)
			}
			t.Log(found)
		})
	}
}

// overlay returns a file for go's flag -overlay. The old text must occur once, so that it cannot go out of date unnoticed.
func (r omission) overlay(t *testing.T) string {
	path, err := filepath.Abs(filepath.Join("..", r.file))
	must(err)
	source, err := os.ReadFile(path)
	must(err)
	if n := strings.Count(string(source), r.old); n != 1 {
		t.Fatalf("%s has %q %d times, want once", r.file, r.old, n)
	}
	changed, list := filepath.Join(t.TempDir(), "changed.go"), filepath.Join(t.TempDir(), "overlay.json")
	must(os.WriteFile(changed, []byte(strings.Replace(string(source), r.old, r.new, 1)), 0o644))
	text, err := json.Marshal(map[string]any{"Replace": map[string]string{path: changed}})
	must(err)
	must(os.WriteFile(list, text, 0o644))
	return list
}
