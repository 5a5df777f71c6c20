package holdlist

import (
	"bytes"
	"errors"
	"fmt"
	"reflect"
	"strings"
	"testing"

	"ticketing.example/codec"
	"ticketing.example/internal/replica"
)

var longestClient = replica.NewClient([16]byte{1}, strings.Repeat("n", codec.MaxName))

// longKeys returns a set of that many keys of the greatest length.
func longKeys(count int) []byte {
	var keys []string
	for i := range count {
		keys = append(keys, fmt.Sprintf("%0*d", codec.MaxKey, i))
	}
	return []byte(strings.Join(keys, " "))
}

func roomFor(cells int) []byte { return make([]byte, headerSize+cells*cellSize) }

func TestCellsOfTheLongestHolds(t *testing.T) {
	for keys, want := range map[int]int{1: 1, codec.MaxSetKeys: maxCells} {
		h := Hold{Keys: longKeys(keys), Terms: replica.Terms{Client: longestClient}}
		if got := h.Cells(); got != want {
			t.Errorf("a hold of %d keys needs %d cells, want %d", keys, got, want)
		}
	}
	if cellSize%64 != 0 || headerSize%64 != 0 {
		t.Errorf("a cell has %d bytes and the header %d, want whole cache lines", cellSize, headerSize)
	}
}

func TestReadOmitsExpiredHolds(t *testing.T) {
	memory := roomFor(2)
	l := New(memory)
	l.SetComplete(true)
	live := Hold{Keys: []byte("live"), Token: 2, Granted: -5, Deadline: 101}
	l.Add(&Hold{Keys: []byte("expired"), Token: 1, Deadline: 100})
	l.Add(&live)
	if ref := l.Add(&live); ref != 0 {
		t.Errorf("a full list returns the cell %d, want 0", ref)
	}
	l.SetClock(100)
	l.SetClock(99)
	clock, holds, err := Read(memory)
	if clock != 100 || !reflect.DeepEqual(holds, []Hold{live}) || err != nil {
		t.Errorf("Read returns %v, %v, %v, want 100 and %v", clock, holds, err, live)
	}
	l.SetComplete(false)
	if _, _, err := Read(memory); !errors.Is(err, ErrIncomplete) {
		t.Errorf("Read returns %v, want %v", err, ErrIncomplete)
	}
}

// Damage is either noticed, or has hit bytes that mean nothing.
func TestDamageChangesNoHold(t *testing.T) {
	memory := roomFor(5)
	l := New(memory)
	l.SetComplete(true)
	l.SetClock(50)
	ref := l.Add(&Hold{Keys: []byte("k"), Token: 7, Granted: 10, Deadline: 100, Terms: replica.Terms{Client: longestClient, Owner: 3, Limit: 2}})
	l.SetExpiry(ref, 200, true)
	l.Add(&Hold{Keys: longKeys(5), Token: 8, Granted: 20, Deadline: 300})
	wantClock, want, err := Read(memory)
	if err != nil || len(want) != 2 {
		t.Fatalf("Read returns %v, %v, want two holds", want, err)
	}
	check := func(damage string, damaged []byte) {
		clock, holds, err := Read(damaged)
		if err == nil && (clock != wantClock || !reflect.DeepEqual(holds, want)) {
			t.Fatalf("after %s, Read returns %v and %v, want an error, or %v and %v", damage, clock, holds, wantClock, want)
		}
	}
	for bit := range 8 * len(memory) {
		damaged := bytes.Clone(memory)
		damaged[bit/8] ^= 1 << (bit % 8)
		check(fmt.Sprint("a flip of bit ", bit), damaged)
	}
	for at := 0; at < len(memory); at += 8 {
		for _, size := range []int{8, 24, 64, len(memory)} {
			damaged := bytes.Clone(memory)
			clear(damaged[at:min(at+size, len(damaged))])
			check(fmt.Sprint(size, " zeros at ", at), damaged)
		}
	}
}

func TestChangesAllocateNothing(t *testing.T) {
	l := New(roomFor(maxCells))
	for _, keys := range [][]byte{longKeys(1), longKeys(codec.MaxSetKeys)} {
		h := Hold{Keys: keys, Token: 1, Terms: replica.Terms{Client: longestClient}}
		allocations := testing.AllocsPerRun(10, func() {
			ref := l.Add(&h)
			l.SetExpiry(ref, 1, true)
			l.Remove(ref)
		})
		if allocations != 0 {
			t.Errorf("a hold of %d cells causes %v allocations, want 0", h.Cells(), allocations)
		}
	}
}
