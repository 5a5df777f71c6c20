package storage

import (
	"reflect"
	"testing"
)

func TestNotesBelongToOneDisk(t *testing.T) {
	for _, want := range []*Notes{
		{ID: 7, Peers: map[uint64]Traits{1<<64 - 17: {new(uint8(2))}}, Slot: new(uint8(1)), Supersedes: []uint64{3, 4}, SupersededBy: "n2"},
		{ID: 8},
	} {
		if got, err := ReadNotes("testdata", want.ID); err != nil || !reflect.DeepEqual(got, want) {
			t.Errorf("got %+v, %v; want %+v", got, err, want)
		}
	}
}
