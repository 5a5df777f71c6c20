package admin

import (
	"cmp"
	"slices"
	"strings"

	"ticketing.example/internal/api"
	"ticketing.example/loop"
)

// holderCounts counts holds by their holder, as holderName names it. It lives for one listing, and MAX_KEYS bounds it.
type holderCounts map[holderID]int

type holderID struct {
	name, user string
	connection uint32 // only without a name
}

func (c holderCounts) add(hold *loop.Lock) {
	if !isGranted(hold) || hold.Kept {
		return
	}
	who := holderID{name: hold.Name, user: hold.User}
	if who.name == "" {
		who.connection = hold.Connection
	}
	c[who]++
}

// largestHolders returns the holders with most keys, at most limit. The result is not nil.
func (s *Server) largestHolders(counts holderCounts, limit int) []api.HolderCount {
	largest := []api.HolderCount{}
	for who, keys := range counts {
		h := api.HolderCount{Name: s.holderName(who.name, who.connection), User: who.user, Keys: keys}
		largest = insertAmongFirst(largest, h, limit, compareHolders)
	}
	return largest
}

func compareHolders(a, b api.HolderCount) int {
	return cmp.Or(cmp.Compare(b.Keys, a.Keys), strings.Compare(a.Name, b.Name), strings.Compare(a.User, b.User))
}

// insertAmongFirst inserts an element into a sorted list, of which it keeps the first limit.
func insertAmongFirst[T any](sorted []T, element T, limit int, compare func(a, b T) int) []T {
	at, _ := slices.BinarySearchFunc(sorted, element, compare)
	if at >= limit {
		return sorted
	}
	return slices.Insert(sorted[:min(len(sorted), limit-1)], at, element)
}
