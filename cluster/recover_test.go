package cluster

import (
	"fmt"
	"log/slog"
	"math"
	"slices"
	"testing"
	"time"

	"ticketing.example/cluster/internal/storage"
	"ticketing.example/cluster/replica"
	"ticketing.example/cluster/state"
	"ticketing.example/internal/test/servertest"
)

func loneNode(t *testing.T) Config {
	return Config{Node: "n1", Cluster: "test", Peers: []Peer{{"n1", servertest.FreeAddr()}}, Dir: servertest.DataDir(t)}
}

func TestImportAndRecoveryKeepHoldsWhole(t *testing.T) {
	const lease, left = time.Hour, 10 * time.Minute
	holds := []state.Held{
		{Key: "plain", Token: 1, Lease: lease, Ends: left},
		{Key: "a b c", Token: 2, Lease: lease, Ends: left},
		{Key: "pool", Token: 3, Lease: lease, Ends: left, Terms: replica.Terms{Limit: 3}},
		{Key: "pool", Token: 4, Lease: lease, Ends: left, Terms: replica.Terms{Limit: 3}},
		{Key: "job", Token: 5, Lease: lease, Ends: left, Terms: replica.Terms{Client: "0123456789abcdefcron", Owner: 7, Kept: true}},
	}
	cfg := loneNode(t)
	if err := Import(cfg, state.Seed{Counter: 5, Holds: holds}); err != nil {
		t.Fatal(err)
	}
	r, err := Recover(t.Context(), cfg, nil)
	if err != nil {
		t.Fatal(err)
	}
	for dir, pause := range map[string]time.Duration{r.Backup: 0, cfg.Dir: left} {
		d, k, err := storage.Open(dir, slog.New(slog.DiscardHandler))
		if err != nil {
			t.Fatal(err)
		}
		d.Close()
		_, m, err := replay(k)
		if err != nil {
			t.Fatal(err)
		}
		if got := m.Seed(); !slices.Equal(got.Holds, holds) || got.Pause != pause {
			t.Errorf("%s: %+v", dir, got)
		}
	}
}

func TestImportKeyLimit(t *testing.T) {
	cfg, seed := loneNode(t), state.Seed{}
	for seed.Counter <= state.MaxKeys {
		seed.Counter++
		seed.Holds = append(seed.Holds, state.Held{Key: fmt.Sprint(seed.Counter), Token: seed.Counter, Lease: time.Second})
	}
	if err := Import(cfg, seed); err == nil || storage.Exists(cfg.Dir) {
		t.Errorf("one key too many: %v", err)
	}
	seed.Holds = seed.Holds[1:]
	if err := Import(cfg, seed); err != nil {
		t.Error(err)
	}
}

func TestTokenGapNeedsAClockAndRoom(t *testing.T) {
	if _, err := skipTokens(1, time.Unix(0, 0)); err == nil {
		t.Error("an unset clock is accepted")
	}
	if _, err := skipTokens(math.MaxInt64-1, time.Now()); err == nil {
		t.Error("the counter overflows")
	}
}
