package holdlist

import (
	"errors"
	"fmt"
	"sync"
	"testing"
	"time"

	"ticketing.example/lease"
)

// fill adds up to count holds, and returns how many have found room.
func fill(l *List, count int) (added int) {
	for ; added < count; added++ {
		if l.Add(&Hold{Keys: []byte("k"), Token: uint64(added + 1), Deadline: lease.Instant(time.Hour)}) == 0 {
			break
		}
	}
	return added
}

func wantHolds(t *testing.T, memory []byte, want int) {
	t.Helper()
	lists, err := Read(memory)
	got := 0
	for _, list := range lists {
		got += len(list.Holds)
	}
	if got != want || err != nil {
		t.Errorf("Read returns %d holds and the error %v, want %d holds", got, err, want)
	}
}

func TestOneListHasRoomForAllHolds(t *testing.T) {
	for _, count := range []int{1, 32, 256} {
		t.Run(fmt.Sprint(count, " lists"), func(t *testing.T) {
			memory := make([]byte, MaxSize(count))
			lists := newLists(memory, count)
			for _, l := range lists[1:] {
				fill(l, 1)
			}
			fill(lists[0], Holds)
			wantHolds(t, memory, Holds+count-1)
			if cells := len(memory) - MinSize(count); cells != 10<<20 {
				t.Errorf("the cells can have %d bytes, want 10 MiB", cells)
			}
		})
	}
}

func TestConcurrentListsShareAllCells(t *testing.T) {
	memory := make([]byte, MaxSize(8))
	var shards sync.WaitGroup
	for _, l := range newLists(memory, 8) {
		shards.Go(func() {
			fill(l, supplySize+1)
			if err := l.Shortage(); !errors.Is(err, ErrFull) {
				t.Errorf("the shortage is %v, want %v", err, ErrFull)
			}
		})
	}
	shards.Wait()
	wantHolds(t, memory, supplySize)
}

func TestAListKeepsItsCells(t *testing.T) {
	lists := newLists(roomFor(2, blockSize), 2)
	lists[0].Remove(lists[0].Add(&Hold{Keys: []byte("k"), Token: 1}))
	for i, want := range []int{blockSize, 0} {
		if got := fill(lists[i], blockSize+1); got != want {
			t.Errorf("list %d has room for %d holds, want %d", i, got, want)
		}
	}
}

func TestAListTakesNoCellsForHoldsThatCannotFit(t *testing.T) {
	lists := newLists(roomFor(2, 2*blockSize), 2)
	if lists[0].MakeRoom(2*blockSize + 1) {
		t.Error("a list has room for more cells than there are")
	}
	if !lists[1].MakeRoom(2 * blockSize) {
		t.Errorf("the other list lacks room: %v", lists[1].Shortage())
	}
}

// disk is a file that can refuse to grow. Its memory has a mark wherever a store would crash.
type disk struct {
	memory       []byte
	err          error
	reservations int
	unreserved   map[int]bool // offsets
}

const untouched = 0xee

func newDisk(lists, cells int) *disk {
	d := &disk{memory: roomFor(lists, cells), unreserved: map[int]bool{}}
	for at := MinSize(lists); at < len(d.memory); at++ {
		d.memory[at] = untouched
		d.unreserved[at] = true
	}
	return d
}

func (d *disk) reserve(offset, size int) error {
	d.reservations++
	if d.err != nil {
		return d.err
	}
	clear(d.memory[offset:][:size])
	for at := range size {
		delete(d.unreserved, offset+at)
	}
	return nil
}

func (d *disk) wantNoStoreIntoAHole(t *testing.T) {
	t.Helper()
	for at := range d.unreserved {
		if d.memory[at] != untouched {
			t.Fatalf("byte %d has changed without a reservation", at)
		}
	}
}

func TestAFailedReservationIsRepeatedOnceASecond(t *testing.T) {
	d := newDisk(2, 3*blockSize)
	lists := markComplete(New(d.memory, 2, d.reserve))
	errNoSpace := errors.New("no space")
	d.err = errNoSpace
	for now := time.Duration(0); now < 3*time.Second; now += time.Millisecond {
		lists[0].SetClock(lease.Instant(now))
		fill(lists[0], 1)
	}
	if d.reservations != 3 {
		t.Errorf("the list has tried %d reservations in 3 s, want 3", d.reservations)
	}
	if err := lists[0].Shortage(); err != errNoSpace {
		t.Errorf("the shortage is %v, want %v", err, errNoSpace)
	}

	d.err = nil
	fill(lists[1], 1) // behind the first list's claim, which is a hole
	d.wantNoStoreIntoAHole(t)
	wantHolds(t, d.memory, 1)
	lists[0].SetClock(lease.Instant(3 * time.Second))
	if got := fill(lists[0], 3*blockSize); got != 2*blockSize {
		t.Errorf("afterwards the list has room for %d holds, want %d", got, 2*blockSize)
	}
	wantHolds(t, d.memory, 2*blockSize+1)
}
