package state

import (
	"bytes"
	"errors"
	"slices"
	"testing"

	"ticketing.example/codec"
	"ticketing.example/internal/replica"
)

func grantWith(token uint64, keys string, limit uint16) replica.Record {
	terms := replica.Terms{Client: replica.NewClient([16]byte{1}, "worker 7"), Owner: token, Limit: limit}
	return replica.Record{Kind: replica.RecordGrantWith, Token: token, Lease: 5, Key: []byte(keys), Terms: terms}
}

func TestSetsAndSharedHolds(t *testing.T) {
	of := func(kind byte, token uint64, key string) replica.Record {
		return replica.Record{Kind: kind, Token: token, Lease: 9, Key: []byte(key)}
	}
	m := New()
	for i, step := range []struct {
		record replica.Record
		fits   bool
		held   int
	}{
		{grantWith(1, "b c", 0), true, 2},
		{grantWith(2, "a c", 0), false, 2},
		{of(replica.RecordGrant, 2, "c"), false, 2},
		{grantWith(2, "b", 2), false, 2},
		{of(replica.RecordRelease, 1, "c"), false, 2},
		{of(replica.RecordKeep, 1, "b"), true, 2},
		{grantWith(2, "s", 2), true, 3},
		{grantWith(2, "s", 2), false, 3},
		{grantWith(3, "s", codec.LimitShared), false, 3},
		{grantWith(3, "s", 0), false, 3},
		{grantWith(3, "s", 2), true, 4},
		{grantWith(4, "s", 2), false, 4},
		{grantWith(4, "x y", 2), false, 4},
		{of(replica.RecordExtend, 2, "s"), true, 4},
		{of(replica.RecordExpire, 2, "s"), true, 3},
		{of(replica.RecordRelease, 3, "s"), true, 2},
		{of(replica.RecordRelease, 1, "b"), true, 0},
		{grantWith(4, "c s", 0), true, 2},
	} {
		before := m.Hash()
		if err := m.Apply(m.Index()+1, 0, entryOf(step.record, of(replica.RecordRelease, 99, "none"))); !errors.Is(err, ErrMisfit) || m.Hash() != before {
			t.Fatalf("step %d in front of a misfit is not rolled back: %v", i, err)
		}
		if err := m.Apply(m.Index()+1, 0, entryOf(step.record)); (err == nil) != step.fits || m.Len() != step.held {
			t.Fatalf("step %d: %v, %d held", i, err, m.Len())
		}
		loaded, err := Load(m.Snapshot())
		if err != nil {
			t.Fatalf("step %d: loading the snapshot: %v", i, err)
		}
		if loaded.Hash() != m.Hash() {
			t.Fatalf("step %d: the loaded snapshot's hash is %x, want %x", i, loaded.Hash(), m.Hash())
		}
		if got, want := slices.Collect(loaded.Held), slices.Collect(m.Held); !slices.Equal(got, want) {
			t.Fatalf("step %d: the loaded snapshot's holds are %+v, want %+v", i, got, want)
		}
	}
}

func TestUnknownRecordStopsTheMachine(t *testing.T) {
	m := sample(t)
	before := m.Snapshot()
	err := m.Apply(m.Index()+1, m.Term()+1, append(entryOf(grantWith(99, "new", 0)), "?future"...))
	if !errors.Is(err, ErrVersion) || errors.Is(err, ErrMisfit) || !bytes.Equal(m.Snapshot(), before) {
		t.Errorf("%v, want ErrVersion and no change", err)
	}
}

func TestMixedLimits(t *testing.T) {
	mixed := func(token uint64, key string, limit uint16) replica.Record {
		r := grantWith(token, key, limit)
		r.Kind = replica.RecordGrantMixed
		return r
	}
	m := New()
	for i, step := range []struct {
		record replica.Record
		fits   bool
	}{
		{grantWith(1, "s", 5), true},
		{grantWith(2, "readers", codec.LimitShared), true},
		{mixed(3, "readers", 3), false},
		{mixed(3, "s", codec.LimitShared), false},
		{mixed(3, "s", 0), false},
		{mixed(3, "s", 3), true},
		{mixed(4, "s", 2), false},
		{mixed(4, "s", 3), true},
	} {
		if err := m.Apply(m.Index()+1, 0, entryOf(step.record)); (err == nil) != step.fits {
			t.Fatalf("step %d: the error is %v, want it to fit: %v", i, err, step.fits)
		}
		if loaded, err := Load(m.Snapshot()); err != nil || loaded.Hash() != m.Hash() {
			t.Fatalf("step %d: the snapshot differs: %v", i, err)
		}
		seed := m.Seed()
		slices.Reverse(seed.Holds) // an import has them in any order
		if next, err := NewFrom(seed); err != nil || next.Len() != m.Len() {
			t.Fatalf("step %d: a new cluster differs: %v", i, err)
		}
	}
}
