package client

import (
	"crypto/sha256"
	"fmt"
	"slices"
	"strings"
)

// This file is a contract between the workers of all releases and languages (§14.2, §14.3). A change to the group's
// hash or to deal needs another group key.

// distinctKeys returns a copy of keys without duplicates, sorted by their bytes.
func distinctKeys(keys []string) []string { return slices.Compact(slices.Sorted(slices.Values(keys))) }

// groupKey returns the key on which the workers of these distinct, sorted keys meet. It begins with the first key, so
// it has that key's permission and quota.
func groupKey(keys []string) string {
	digest := sha256.Sum256([]byte(strings.Join(keys, " ")))
	return fmt.Sprintf("%s/workers-%x", keys[0], digest[:4])
}

func seatKey(group string, seat int) string { return fmt.Sprintf("%s/%d", group, seat) }

// deal returns the shares of n seats, whose sizes differ by at most 1. It adds one seat at a time, which takes the keys
// that the earlier seats then have too many. So a new seat moves no other key.
func deal(keys []string, n int) [][]string {
	shares := [][]string{keys}
	for seats := 2; seats <= n; seats++ {
		var taken []string
		for seat, share := range shares {
			size := (len(keys) - seat + seats - 1) / seats
			taken = append(taken, share[size:]...)
			shares[seat] = share[:size]
		}
		shares = append(shares, taken)
	}
	return shares
}
