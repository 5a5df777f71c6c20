package quota

import (
	"slices"
	"strings"
	"testing"

	"pgregory.net/rapid"

	_ "ticketing.example/internal/test/seed" // every run draws the same
)

func TestPrefixesAgreeWithASearch(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		all := rapid.SliceOf(rapid.StringMatching(`[ab/ü]{1,5}`)).Draw(t, "prefixes")
		p := NewPrefixes(all)
		for _, key := range rapid.SliceOfN(rapid.StringMatching(`[ab/ü]{0,6}`), 50, 50).Draw(t, "keys") {
			begins := func(prefix string) bool { return strings.HasPrefix(key, prefix) }
			if i := p.Find([]byte(key)); (i >= 0) != slices.ContainsFunc(all, begins) || i >= 0 && !begins(p.All()[i]) {
				t.Fatalf("%q: %d of %q", key, i, p.All())
			}
		}
	})
}
