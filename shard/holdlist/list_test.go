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

func roomFor(lists, cells int) []byte { return make([]byte, MinSize(lists)+cells*cellSize) }

// newLists returns complete lists in memory that needs no reservation.
func newLists(memory []byte, lists int) []*List {
	return markComplete(New(memory, lists, func(int, int) error { return nil }))
}

func markComplete(lists []*List) []*List {
	for _, l := range lists {
		l.SetComplete(true)
	}
	return lists
}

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
	memory := roomFor(1, 2)
	l := newLists(memory, 1)[0]
	live := Hold{Keys: []byte("live"), Token: 2, Granted: -5, Deadline: 101}
	l.Add(&Hold{Keys: []byte("expired"), Token: 1, Deadline: 100})
	l.Add(&live)
	if ref := l.Add(&live); ref != 0 {
		t.Errorf("a full list returns the cell %d, want 0", ref)
	}
	l.SetClock(100)
	l.SetClock(99)
	got, err := Read(memory)
	if want := []Contents{{100, []Hold{live}}}; !reflect.DeepEqual(got, want) || err != nil {
		t.Errorf("Read returns %v, %v, want %v", got, err, want)
	}
	l.SetComplete(false)
	if _, err := Read(memory); !errors.Is(err, ErrIncomplete) {
		t.Errorf("Read returns %v, want %v", err, ErrIncomplete)
	}
}

// Damage is either noticed, or has hit bytes that mean nothing.
func TestDamageChangesNoHold(t *testing.T) {
	memory := roomFor(3, blockSize+4)
	lists := newLists(memory, 3) // the first stays empty, so that damage could hide the others behind it
	l := lists[2]
	l.SetClock(50)
	ref := l.Add(&Hold{Keys: []byte("k"), Token: 7, Granted: 10, Deadline: 100, Terms: replica.Terms{Client: longestClient, Owner: 3, Limit: 2}})
	l.SetExpiry(ref, 200, true)
	lists[1].Add(&Hold{Keys: longKeys(5), Token: 8, Granted: 20, Deadline: 300})
	want, err := Read(memory)
	if err != nil || len(want[1].Holds) != 1 || len(want[2].Holds) != 1 {
		t.Fatalf("Read returns %v, %v, want a hold in each of two lists", want, err)
	}
	check := func(damage string, damaged []byte) {
		got, err := Read(damaged)
		if err == nil && !reflect.DeepEqual(got, want) {
			t.Fatalf("after %s, Read returns %v, want an error or %v", damage, got, want)
		}
	}
	for size := range len(memory) {
		check(fmt.Sprint("a cut at ", size), memory[:size])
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
	l := newLists(roomFor(1, maxCells), 1)[0]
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
