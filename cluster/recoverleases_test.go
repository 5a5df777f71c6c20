package cluster

import (
	"os"
	"slices"
	"testing"
	"time"

	"go.etcd.io/raft/v3/raftpb"

	"ticketing.example/cluster/state"
	"ticketing.example/internal/replica"
	"ticketing.example/internal/test/servertest"
)

// No lease ends early in a recovery: the new cluster either knows it, or grants nothing until it has expired.

// mustRecoverCopy recovers a copy of an idle node's directory, as a crash at this moment would leave it.
func mustRecoverCopy(t *testing.T, dir string) *Recovery {
	t.Helper()
	cfg := Config{Dir: servertest.DataDir(t)}
	if err := os.CopyFS(cfg.Dir, os.DirFS(dir)); err != nil {
		t.Fatal(err)
	}
	return mustRecover(t, cfg)
}

// mustRecover recovers cfg.Dir with the default pause.
func mustRecover(t *testing.T, cfg Config) *Recovery {
	t.Helper()
	recovery, err := Recover(t.Context(), cfg, nil)
	if err != nil {
		t.Fatal(err)
	}
	return recovery
}

func TestRecoveryPausesForUnknownLeases(t *testing.T) {
	for name, c := range map[string]struct{ earlierPause, maxHold, want time.Duration }{
		"the longest lease of an acquire": {want: 250 * time.Second},
		"the given MAX_HOLD":              {maxHold: time.Hour, want: time.Hour},
		"the rest of an earlier pause":    {earlierPause: 2 * time.Hour, maxHold: time.Hour, want: 2 * time.Hour},
	} {
		cfg := newOneNodeConfig(t)
		if err := Import(cfg, state.Seed{Pause: c.earlierPause}); err != nil {
			t.Fatal(err)
		}
		cfg.MaxHold = c.maxHold
		if got := mustRecover(t, cfg).Pause; got != c.want {
			t.Errorf("%s: the pause is %v, want %v", name, got, c.want)
		}
	}
}

func TestRecoveryPausesForTheNodesMaxHold(t *testing.T) {
	r := startCluster(t, 1, func(cfg *Config) { cfg.MaxHold = time.Hour })
	r.awaitLeader()
	if err := r.stopNode("n1"); err != nil {
		t.Fatal(err)
	}
	if got := mustRecover(t, Config{Dir: r.configs["n1"].Dir}).Pause; got != time.Hour {
		t.Errorf("the pause is %v, want 1h", got)
	}
}

// Another member may have led, and extended leases up to its own MAX_HOLD. That is on disk before the next write of the log.
func TestRecoveryPausesForAnotherMembersMaxHold(t *testing.T) {
	n := newSteppedNode(t)
	n.mustBootstrap(t)
	n.noteMaxHold(&replica.Settings{MaxHoldSeconds: 3600})
	d := n.driver()
	d.core.Campaign()
	for !d.backlog.HasNext() {
		if err := d.handleReady(); err != nil {
			t.Fatal(err)
		}
	}
	if !n.writer.save(d.backlog.Next()) {
		t.Fatal(n.err)
	}
	if got := mustRecoverCopy(t, n.cfg.Dir).Pause; got != time.Hour {
		t.Errorf("the pause is %v, want 1h", got)
	}
}

// The leader confirms a grant before its followers hear of the commit. A running node would apply nothing behind
// a change of the members until its disk has that commit.
func TestRecoveryKeepsAGrantBeyondTheCommitIndex(t *testing.T) {
	n := newSteppedNode(t)
	n.mustBootstrap(t, state.Member{Name: "n2", ID: 2})
	c := n.driver().core
	index, term := c.Machine().Index(), c.Machine().Term()
	grant := replica.AppendRecord(nil, &replica.Record{Kind: replica.RecordGrant, Token: 1, Lease: 10, Key: []byte("k")})
	change := &raftpb.Entry{Index: new(index + 1), Term: new(term + 1), Data: state.EncodeMember(nil, state.Header{}, state.Member{Name: "n3"})}
	entry := &raftpb.Entry{Index: new(index + 2), Term: new(term + 1), Data: state.EncodeBatch(nil, state.Header{}, grant)}
	err := c.Step(&raftpb.Message{Type: raftpb.MsgApp.Enum(), From: new(uint64(2)), To: &n.id, Term: entry.Term,
		Index: &index, LogTerm: &term, Commit: &index, Entries: []*raftpb.Entry{change, entry}})
	if err != nil {
		t.Fatal(err)
	}
	n.stepUntilIdle(t)
	if applied, recovered := c.Machine().Len(), mustRecoverCopy(t, n.cfg.Dir).Holds; applied != 0 || recovered != 1 {
		t.Errorf("%d holds were applied and %d recovered, want 0 and 1", applied, recovered)
	}
}

func TestLeaderInheritsTheRestOfThePauseAndOfEachLease(t *testing.T) {
	hold := state.Held{Key: "k", Token: 1, Lease: time.Hour, Ends: 10 * time.Minute}
	m, err := state.NewFrom(state.Seed{Counter: 1, Pause: 5 * time.Minute, Holds: []state.Held{hold}})
	if err != nil {
		t.Fatal(err)
	}
	inherited := inheritedState(m, time.Minute)
	want := []replica.Held{{Key: "k", Token: 1, Lease: time.Hour, Elapsed: 51 * time.Minute}}
	if got := slices.Collect(inherited.Keys); inherited.Pause != 4*time.Minute || !slices.Equal(got, want) {
		t.Errorf("a pause of %v and %+v, want 4m and %+v", inherited.Pause, got, want)
	}
}
