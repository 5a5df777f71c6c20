package sim

import (
	"encoding/json"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"ticketing.example/internal/test/need"
)

// A removal takes one guard out of the source of a file below cluster.
type removal struct{ file, old, new string }

// Without any one guard of the core, TestBadDisks fails, and for the reason that the guard exists.
func TestGuardsAreNeeded(t *testing.T) {
	need.Slow(t)
	for name, c := range map[string]struct {
		removal
		want string
	}{
		"acknowledgements wait for the sync":  {removal{"core/durable.go", "if !c.backlog.Hold(m) {", "if m.GetTo() != c.id || !c.backlog.Hold(m) {"}, "not on its disk"},
		"a leader's own one waits too":        {removal{"core/durable.go", "if !c.backlog.Hold(m) {", "if m.GetTo() == c.id && !isGrantedVote(m) || !c.backlog.Hold(m) {"}, "disks"},
		"a candidate waits for its own vote":  {removal{"core/core.go", "if c.holdsVote(m) {", "if false {"}, "not on its disk|won twice"},
		"a request waits for its log":         {removal{"core/durable.go", "return caughtUp || !c.backlog.Hold(m)", "return true"}, "campaigns with entry"},
		"a change waits for the disk":         {removal{"core/durable.go", "changesAnyMember(e) && e.GetIndex() > c.backlog.Durable().Commit", "false"}, "would undo"},
		"no commit beyond the disk":           {removal{"core/durable.go", "min(c.backlog.Durable().Index, c.machine.Index())", "c.machine.Index()"}, "old copy"},
		"no commit of a waiting change":       {removal{"core/durable.go", "min(c.backlog.Durable().Index, c.machine.Index())", "c.backlog.Durable().Index"}, "would undo"},
		"a leader announces a change at once": {removal{"core/apply.go", "\tc.announceCommit(e.GetIndex())\n", ""}, "no grant"},
		"a restart raises the commit index":   {removal{"core/durable.go", "if previous == 0 {", "if true {"}, "two changes"},
		"an elected node leaves the clock":    {removal{"core/clock.go", "if c.role != Leading {", "if false {"}, "advances the clock"},
		"a lagging leader hands over":         {removal{"core/baddisk.go", "return ahead > len(c.conf.GetVoters())/2", "return false"}, "no grant"},
		"or else it yields":                   {removal{"core/baddisk.go", "c.disk.phase == yielding && c.lags()", "false"}, "no grant"},
		"also if a change waits":              {removal{"core/baddisk.go", " || c.applyWaits())", ")"}, "no grant"},
		"a suspended node pauses":             {removal{"core/core.go", "!c.isSuspended() && !c.electionWaitsForDisk()", "!c.electionWaitsForDisk()"}, "leader has changed"},
		"a suspended node hears heartbeats":   {removal{"core/core.go", "m.GetType() != raftpb.MsgHeartbeat && c.isSuspended()", "c.isSuspended()"}, "sends clients|nor deposed"},
		"a snapshot is a write of its own":    {removal{"internal/backlog/backlog.go", " && waiting[len(waiting)-1].Snapshot == nil", ""}, "behind a snapshot"},
		"an own snapshot follows its commit":  {removal{"internal/backlog/backlog.go", "func (q *Queue) AfterSync(f func()) {\n\tq.SyncCommit()", "func (q *Queue) AfterSync(f func()) {"}, "beyond the commit index"},
	} {
		t.Run(name, func(t *testing.T) {
			cmd := exec.Command("go", "test", "-vet=off", "-overlay", c.overlay(t), "-run", "^TestBadDisks$", ".")
			cmd.Env = append(os.Environ(), "TEST_ALL=1", "SEED=")
			out, _ := cmd.CombinedOutput()
			found := regexp.MustCompile(`seed \d+: .*`).Find(out)
			if found == nil || !regexp.MustCompile(c.want).Match(found) {
				t.Fatalf("want a violation with %q, got:\n%s", c.want, out)
			}
			t.Logf("%s", found)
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
