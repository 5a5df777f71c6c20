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

// A removal takes one guard out of a source file below cluster.
type removal struct{ file, old, new string }

const (
	durableGo = "core/durable.go"
	badDiskGo = "core/baddisk.go"
	backlogGo = "internal/backlog/backlog.go"
)

var applyAtOnce = removal{durableGo, "changesAnyMember(e) && e.GetIndex() > c.backlog.Durable().Commit", "false"}

// guards has each guard of the core, with the violation that it prevents.
var guards = []struct {
	name, violation string
	removal
}{
	{"an acknowledgement waits for the sync", "acknowledges entry",
		removal{durableGo, "if !c.backlog.Hold(m) {", "if m.GetTo() != c.id || !c.backlog.Hold(m) {"}},
	{"the leader's own one waits too", "which is on",
		removal{durableGo, "if !c.backlog.Hold(m) {", "if m.GetTo() == c.id && !isGrantedVote(m) || !c.backlog.Hold(m) {"}},
	{"a candidate waits for its own vote", "MsgApp of term",
		removal{"core/core.go", "if c.holdsVote(m) {", "if false {"}},
	{"a request for votes waits for its log", "campaigns with entry",
		removal{durableGo, "return caughtUp || !c.backlog.Hold(m)", "return true"}},
	{"a change waits, or a node falls two behind", "campaigns two changes", applyAtOnce},
	{"a change waits, or a removal is hidden", "no grant", applyAtOnce},
	{"a change waits, or a promotion is hidden", "successor that cannot lead", applyAtOnce},
	{"no commit beyond the disk is announced", "old copy",
		removal{durableGo, "min(c.backlog.Durable().Index, c.machine.Index())", "c.machine.Index()"}},
	{"nor that of a waiting change", "a crash would undo",
		removal{durableGo, "min(c.backlog.Durable().Index, c.machine.Index())", "c.backlog.Durable().Index"}},
	{"an applied change is announced at once", "no grant",
		removal{"core/apply.go", "\tc.announceCommit(e.GetIndex())\n", ""}},
	{"a restart raises the commit index", "starts two changes",
		removal{durableGo, "if previous == 0 {", "if true {"}},
	{"an elected node leaves the clock alone", "advances the clock",
		removal{"core/clock.go", "if c.role != Leading {", "if false {"}},
	{"a lagging leader hands over", "no grant",
		removal{"internal/leadership/policy.go", "!s.Settled || !s.isQuorum(len(ahead))", "true"}},
	{"or else it yields", "no grant",
		removal{badDiskGo, "c.disk.yields && c.isOutrun()", "false"}},
	{"it also lags if a change waits", "no grant",
		removal{badDiskGo, " || c.applyWaits())", ")"}},
	{"a suspended node pauses its timeouts", "leader has changed",
		removal{"core/core.go", "!c.isSuspended() && !c.electionWaitsForDisk()", "!c.electionWaitsForDisk()"}},
	{"a suspended node hears heartbeats", "sends clients",
		removal{"core/core.go", "m.GetType() != raftpb.MsgHeartbeat && c.isSuspended()", "c.isSuspended()"}},
	{"a snapshot is a write of its own", "behind a snapshot",
		removal{backlogGo, " && waiting[len(waiting)-1].Snapshot == nil", ""}},
	{"an own snapshot follows its commit index", "beyond the commit index",
		removal{backlogGo, "AfterSync(f func()) {\n\tq.SyncCommit()", "AfterSync(f func()) {"}},
}

// Without any one guard, TestBadDisks fails, and for the reason that the guard exists.
func TestGuardsAreNeeded(t *testing.T) {
	need.Slow(t)
	for _, guard := range guards {
		t.Run(guard.name, func(t *testing.T) {
			cmd := exec.Command("go", "test", "-vet=off", "-overlay", guard.overlay(t), "-run", "^TestBadDisks$", ".", "-violation", guard.violation)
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
func (r removal) overlay(t *testing.T) string {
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
