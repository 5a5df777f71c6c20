package keygroup

import (
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
)

func TestLongestPrefixWins(t *testing.T) {
	for seed := range uint64(300) {
		random := rand.New(rand.NewPCG(seed, 0))
		randomText := func() (text string) {
			for range 1 + random.IntN(6) {
				text += []string{"a", "b", "é", "è"}[random.IntN(2+int(seed%3))]
			}
			return text
		}
		var groups []Group
		for range random.IntN(30) {
			if g := (Group{Prefix: randomText()}); !slices.Contains(groups, g) {
				groups = append(groups, g)
			}
		}
		table := NewTable(groups...)
		for range 100 {
			key, want := randomText(), Group{}
			for _, g := range groups {
				if strings.HasPrefix(key, g.Prefix) && len(g.Prefix) > len(want.Prefix) {
					want = g
				}
			}
			if got := table.Find([]byte(key)); got != want {
				t.Fatalf("seed %d: %q is in %q, want %q of %v", seed, key, got.Prefix, want.Prefix, groups)
			}
			if got := table.Lists([]byte(key)); got != (key == want.Prefix) {
				t.Fatalf("seed %d: %q is listed in %v: %t", seed, key, groups, got)
			}
		}
	}
}
