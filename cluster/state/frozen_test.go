package state

import (
	"bytes"
	"fmt"
	"slices"
	"testing"

	"ticketing.example/internal/replica"
)

// Holds of every kind are extended, released and replaced while other goroutines encode earlier states.
func TestFrozenStateNeverChanges(t *testing.T) {
	m := New()
	apply := func(r replica.Record) {
		t.Helper()
		if err := m.Apply(m.Index()+1, 1, entryOf(r)); err != nil {
			t.Fatal(err)
		}
	}
	for range 5 {
		for range pageHolds {
			n := m.Counter()
			apply(grantWith(n+1, fmt.Sprint("key", n), 0))
			apply(grantWith(n+2, fmt.Sprintf("a%d b%d", n, n), 0))
			apply(grantWith(n+3, "semaphore", 1000))
		}
		held, want := slices.Collect(m.Held), m.Snapshot()
		frozen, meanwhile := m.Freeze(), make(chan []byte, 1)
		go func() { meanwhile <- frozen.Snapshot() }()
		for i, h := range held {
			key, _, _ := cutKey(h.Key)
			apply(replica.Record{Kind: []byte{replica.RecordRelease, replica.RecordKeep}[i%2], Token: h.Token, Lease: 9, Key: []byte(key)})
		}
		if !bytes.Equal(<-meanwhile, want) || !bytes.Equal(frozen.Snapshot(), want) {
			t.Fatal("later entries have changed the snapshot")
		}
		got := slices.Collect(frozen.Held)
		if len(got) != len(held) {
			t.Fatalf("%d holds, want %d", len(got), len(held))
		}
		isExclusive := func(h Held) bool { return h.Limit == 0 }
		if !slices.Equal(slices.DeleteFunc(got, isExclusive), slices.DeleteFunc(held, isExclusive)) {
			t.Fatal("the semaphore's holders are not in token order")
		}
	}
	if pages := len(m.holds.pages.list); pages > 6 {
		t.Errorf("%d pages: vacant slots are not reused", pages)
	}
}
