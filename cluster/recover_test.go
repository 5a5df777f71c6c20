package cluster

import (
	"fmt"
	"log/slog"
	"math"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"go.etcd.io/etcd/server/v3/storage/wal"

	"ticketing.example/cluster/internal/storage"
	"ticketing.example/cluster/state"
	"ticketing.example/internal/replica"
	"ticketing.example/internal/test/need"
	"ticketing.example/internal/test/servertest"
)

// newOneNodeConfig returns the settings of a cluster of one node, with an empty directory.
func newOneNodeConfig(t *testing.T) Config {
	return Config{Node: "n1", Cluster: "test", Peers: []Peer{{"n1", servertest.FreeAddr()}}, Dir: servertest.DataDir(t)}
}

// Each kind of hold keeps all its fields through an import and a recovery. The backup has the imported state, in which
// grants are not paused. The recovered state pauses them at least until the longest remaining lease has expired.
func TestImportAndRecoveryPreserveHolds(t *testing.T) {
	const lease, remaining = time.Hour, 10 * time.Minute
	holds := []state.Held{
		{Key: "plain", Token: 1, Lease: lease, Ends: remaining},
		{Key: "a b c", Token: 2, Lease: lease, Ends: remaining},
		{Key: "pool", Token: 3, Lease: lease, Ends: remaining, Terms: replica.Terms{Limit: 3}},
		{Key: "pool", Token: 4, Lease: lease, Ends: remaining, Terms: replica.Terms{Limit: 3}},
		{Key: "job", Token: 5, Lease: lease, Ends: remaining, Terms: replica.Terms{Client: "0123456789abcdefcron", Owner: 7, Kept: true}},
	}
	cfg := newOneNodeConfig(t)
	if err := Import(cfg, state.Seed{Counter: 5, Holds: holds}); err != nil {
		t.Fatal(err)
	}
	recovery, err := Recover(t.Context(), cfg, nil)
	if err != nil {
		t.Fatal(err)
	}
	for dir, wantPause := range map[string]time.Duration{recovery.Backup: 0, cfg.Dir: remaining} {
		disk, contents, err := storage.Open(dir, slog.New(slog.DiscardHandler))
		if err != nil {
			t.Fatal(err)
		}
		disk.Close()
		_, machine, err := replay(contents)
		if err != nil {
			t.Fatal(err)
		}
		got := machine.Seed()
		if !slices.Equal(got.Holds, holds) {
			t.Errorf("the holds in %s are\n%#v, want\n%#v", dir, got.Holds, holds)
		}
		if got.Pause != wantPause {
			t.Errorf("the state in %s pauses grants for %v, want %v", dir, got.Pause, wantPause)
		}
	}
}

// mustReadIdentity returns the identity that is stored in cfg.Dir.
func mustReadIdentity(t *testing.T, cfg Config) storage.Identity {
	t.Helper()
	k, err := storage.Check(cfg.Dir, cfg.Cluster, cfg.Node)
	if err != nil {
		t.Fatal(err)
	}
	id, err := storage.ReadIdentity(k.Metadata, cfg.Dir, cfg.Cluster, cfg.Node)
	if err != nil {
		t.Fatal(err)
	}
	return id
}

func TestRecoveriesKeepTheSlotAndAllPredecessors(t *testing.T) {
	cfg := newOneNodeConfig(t)
	if err := Import(cfg, state.Seed{}); err != nil {
		t.Fatal(err)
	}
	want := []uint64{9}
	notes := storage.Notes{ID: mustReadIdentity(t, cfg).ID, Slot: new(uint8(3)), Supersedes: want}
	if err := notes.Write(cfg.Dir); err != nil {
		t.Fatal(err)
	}
	for range 2 {
		want = union(want, []uint64{mustReadIdentity(t, cfg).ID})
		if _, err := Recover(t.Context(), cfg, nil); err != nil {
			t.Fatal(err)
		}
		if id := mustReadIdentity(t, cfg); *id.Slot != 3 || !slices.Equal(union(id.Supersedes), want) {
			t.Errorf("slot %d and predecessors %v, want 3 and %v", *id.Slot, id.Supersedes, want)
		}
	}
}

// The manual runs the command as root, and the service has a user of its own.
func TestRecoveryByRootLeavesAllFilesToTheOwner(t *testing.T) {
	const owner = 65534
	cfg := newOneNodeConfig(t)
	if err := os.Chown(cfg.Dir, owner, owner); err != nil || os.Geteuid() != 0 {
		need.Missing(t, "only root can give a directory away: %v", err)
	}
	if err := Import(cfg, state.Seed{}); err != nil {
		t.Fatal(err)
	}
	if _, err := Recover(t.Context(), cfg, nil); err != nil {
		t.Fatal(err)
	}
	err := filepath.Walk(cfg.Dir, func(path string, info os.FileInfo, err error) error {
		if err == nil && info.Sys().(*syscall.Stat_t).Uid != owner {
			t.Errorf("%s belongs to root", path)
		}
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
}

// Recover refuses a disk that an earlier recovery has replaced, and RecoverReplaced accepts it.
func TestRecoveryOfAReplacedDisk(t *testing.T) {
	cfg := newOneNodeConfig(t)
	if err := Import(cfg, state.Seed{}); err != nil {
		t.Fatal(err)
	}
	notes := storage.Notes{ID: mustReadIdentity(t, cfg).ID, SupersededBy: "n3 at 127.0.0.1:5290"}
	if err := notes.Write(cfg.Dir); err != nil {
		t.Fatal(err)
	}
	if _, err := Recover(t.Context(), cfg, nil); err == nil || !strings.Contains(err.Error(), notes.SupersededBy) || mustReadIdentity(t, cfg).ID != notes.ID {
		t.Fatalf("a replaced disk: %v", err)
	}
	if _, err := RecoverReplaced(t.Context(), cfg, nil); err != nil || CheckData(&cfg) != nil {
		t.Fatalf("the successor is lost: %v, %v", err, CheckData(&cfg))
	}
	if _, err := Recover(t.Context(), cfg, nil); err != nil {
		t.Errorf("a rerun: %v", err)
	}
	if err := os.WriteFile(filepath.Join(cfg.Dir, "notes.json"), []byte("{"), 0o600); err != nil {
		t.Fatal(err)
	}
	if _, err := Recover(t.Context(), cfg, nil); err != nil {
		t.Errorf("damaged notes: %v", err)
	}
}

// Import fails, and writes no log, while another command has locked the directory.
func TestImportRefusesALockedDirectory(t *testing.T) {
	cfg := newOneNodeConfig(t)
	lock, err := storage.Lock(cfg.Dir)
	if err != nil {
		t.Fatal(err)
	}
	defer lock.Close()
	if err := Import(cfg, state.Seed{}); err == nil || wal.Exist(cfg.Dir+"/wal") {
		t.Errorf("an import beside another command: %v", err)
	}
}

// The files that a single node or an import has left decide whether a node without a log starts, and may bootstrap.
func TestWhenABlankNodeMayBootstrap(t *testing.T) {
	for _, c := range []struct {
		files                string
		firstToken           uint64
		starts, mayBootstrap bool
	}{
		{"", 0, true, true},
		{"state", 0, false, false},
		{"state", 7, false, false},
		{"state importing", 7, false, false},
		{"state imported", 0, true, false},
		{"state imported", 7, true, true},
		{"staged.tmp", 7, false, false},
	} {
		cfg := Config{Dir: t.TempDir(), FirstToken: c.firstToken}
		for name := range strings.FieldsSeq(c.files) {
			if err := os.WriteFile(filepath.Join(cfg.Dir, name), nil, 0o600); err != nil {
				t.Fatal(err)
			}
		}
		for _, k := range []*storage.Contents{nil, {}} { // no log, and an empty one
			why, err := cfg.checkBootstrap(k)
			what := fmt.Sprintf("with the files %q and first token %d", c.files, c.firstToken)
			starts := err == nil
			if starts != c.starts {
				t.Errorf("%s, the node starts: %v, want %v (error: %v)", what, starts, c.starts, err)
			}
			if may := starts && why == ""; may != c.mayBootstrap {
				t.Errorf("%s, the node may bootstrap: %v, want %v (reason: %q, error: %v)", what, may, c.mayBootstrap, why, err)
			}
		}
	}
}

// Import accepts MaxKeys holds. With one more, it fails and writes no log.
func TestImportKeyLimit(t *testing.T) {
	cfg, seed := newOneNodeConfig(t), state.Seed{}
	for seed.Counter <= state.MaxKeys {
		seed.Counter++
		seed.Holds = append(seed.Holds, state.Held{Key: fmt.Sprint(seed.Counter), Token: seed.Counter, Lease: time.Second})
	}
	if err := Import(cfg, seed); err == nil || wal.Exist(cfg.Dir+"/wal") {
		t.Errorf("one key too many: %v", err)
	}
	seed.Holds = seed.Holds[1:]
	if err := Import(cfg, seed); err != nil {
		t.Error(err)
	}
}

// skipTokens fails if the clock is unset, or if the token counter would overflow.
func TestTokenGapNeedsAClockAndRoom(t *testing.T) {
	if _, err := skipTokens(1, time.Unix(0, 0)); err == nil {
		t.Error("an unset clock is accepted")
	}
	if _, err := skipTokens(math.MaxInt64-1, time.Now()); err == nil {
		t.Error("the counter overflows")
	}
}
