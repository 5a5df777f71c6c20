package quota

import (
	"strings"
	"testing"
)

func TestPatternMatchesOnlyKeysWithItsPrefix(t *testing.T) {
	const text = "abcdefg\x00ijklmnopqrst"
	for n := range len(text) {
		pattern := patternOf(text[:n])
		for size := range len(text) + 1 {
			for changed := -1; changed < size; changed++ {
				key := []byte(text[:size])
				if changed >= 0 {
					key[changed] ^= 0x80
				}
				if want := strings.HasPrefix(string(key), text[:n]) && size >= 8 && n <= 16; pattern.Matches(key) != want {
					t.Errorf("prefix %q, key %q: want %v", text[:n], key, want)
				}
			}
		}
	}
}
