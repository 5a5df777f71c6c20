package main

import (
	"strings"
	"testing"

	"ticketing.example/internal/api"
	"ticketing.example/internal/test/manual"
)

func TestFormatFreeSlots(t *testing.T) {
	for want, numbers := range map[string][]int{
		"no free slot": {}, "1 free slot: 3": {3}, "2 free slots: 0-1": {0, 1}, "6 free slots: 0, 2-5, 7": {0, 2, 3, 4, 5, 7},
	} {
		if got := formatFreeSlots(numbers); got != want {
			t.Errorf("%v is written as %q, want %q", numbers, got, want)
		}
	}
}

func TestSharesAreListedBySlot(t *testing.T) {
	four, eight := api.Mode{Limit: 4}, api.Mode{Limit: 8}
	for name, c := range map[string]struct {
		shares []api.Key
		want   string
	}{
		"a semaphore": {
			[]api.Key{{Token: 7, Name: "a", Mode: four}, {Token: 8, Name: "b", Mode: four, Kept: true}},
			"TOKEN HELD LEFT HOLDER\n7 0s 0s a\n8 0s 0s b [kept]\n",
		},
		"all kinds of holders": {
			[]api.Key{
				{Token: 5, Name: "a", Mode: four},
				{Token: 6, Name: "b", Mode: four, PossibleSlot: new(2)},
				{Token: 7, Name: "c", Mode: eight, Slot: new(7), User: "ml"},
				{Token: 8, Name: "d", Mode: four, Slot: new(0)},
			},
			"TOKEN SLOT HELD LEFT USER HOLDER\n8 slot 0 0s 0s - d\n6 slot 2, if it asked for one 0s 0s - b\n7 slot 7 0s 0s ml c [limit 8]\n5 - 0s 0s - a\n",
		},
	} {
		t.Run(name, func(t *testing.T) {
			var out strings.Builder
			writeShares(&out, &api.Keys{Keys: c.shares[:1], Shares: c.shares})
			manual.Compare(t, c.want, out.String())
		})
	}
}
