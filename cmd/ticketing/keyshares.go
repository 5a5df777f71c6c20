package main

import (
	"cmp"
	"fmt"
	"io"
	"math"
	"slices"
	"strings"

	"github.com/dustin/go-humanize/english"

	"ticketing.example/internal/api"
	"ticketing.example/internal/base/printable"
)

// This file prints the holders of a semaphore, a pool or a read lock, for `keys KEY`.

// writeShares lists the holders by slot. Those without one follow, oldest first.
func writeShares(out io.Writer, exact *api.Keys) {
	k := &exact.Keys[0]
	shares := slices.SortedStableFunc(slices.Values(exact.Shares), func(a, b api.Key) int { return cmp.Compare(slotRank(&a), slotRank(&b)) })
	hasSlots := slotText(&shares[0]) != ""
	if exact.FreeSlots != nil {
		fmt.Fprintln(out, formatFreeSlots(exact.FreeSlots))
	}
	tableWithUsers(out, func(fullRow func(cells ...any)) {
		row := func(slot string, cells ...any) {
			if hasSlots {
				cells = slices.Insert(cells, 1, any(slot))
			}
			fullRow(cells...)
		}
		row("SLOT", "TOKEN", "HELD", "LEFT", userCell("USER"), "HOLDER")
		for _, s := range shares {
			if s.Mode == k.Mode { // the first line has it
				s.Mode = api.Mode{}
			}
			row(cmp.Or(slotText(&s), "-"), s.Token, heldTime(&s), printable.Seconds(s.LeftSeconds),
				userCell(s.User), holderName(s.Name, s.Holder)+formatTags(&s))
		}
	})
}

func slotRank(share *api.Key) int {
	return *cmp.Or(share.Slot, share.PossibleSlot, new(math.MaxInt))
}

// slotText names a holder's slot, or returns "" if it has none.
func slotText(k *api.Key) string {
	switch {
	case k.Slot != nil:
		return fmt.Sprint("slot ", *k.Slot)
	case k.PossibleSlot != nil:
		return fmt.Sprintf("slot %d, if it asked for one", *k.PossibleSlot)
	}
	return ""
}

// formatFreeSlots writes ascending numbers as in "6 free slots: 0, 2-5, 7". Without the count, a single number would pass for it.
func formatFreeSlots(numbers []int) string {
	if len(numbers) == 0 {
		return "no free slot"
	}
	count := english.Plural(len(numbers), "free slot", "")
	var ranges []string
	for len(numbers) > 0 {
		length := 1
		for length < len(numbers) && numbers[length] == numbers[0]+length {
			length++
		}
		text := fmt.Sprint(numbers[0])
		if length > 1 {
			text += fmt.Sprint("-", numbers[length-1])
		}
		ranges = append(ranges, text)
		numbers = numbers[length:]
	}
	return count + ": " + strings.Join(ranges, ", ")
}
