package codec

import (
	"encoding/hex"
	"fmt"
	"math"
	"math/rand/v2"
	"strings"
)

// This file builds the inputs that several tests share. It writes frames by hand, so that no expectation comes
// from the code under test.

// An ID is the eight bytes of an owner or a token, as they are on the wire. A header may contain '\n', which
// must not end the frame.
const (
	someID    = "\x01\x02\x03\x04\x05\x06\x07\x08"
	zeroID    = "\x00\x00\x00\x00\x00\x00\x00\x00"
	newlineID = "\n\n\n\n\n\n\n\n"

	allNewlines = 0x0A0A0A0A0A0A0A0A // allNewlines is newlineID as a number.
)

// randomID returns an owner or a token, usually a special value.
func randomID(random *rand.Rand) uint64 {
	ids := []uint64{0, 1, allNewlines, math.MaxUint64, random.Uint64()}
	return ids[random.IntN(len(ids))]
}

func acquire(wait, lease byte, owner, key string) string {
	return "A" + string([]byte{wait, lease}) + owner + key + "\n"
}

func release(token, key string) string {
	return "R" + token + key + "\n"
}

// extend takes the seconds as the four bytes on the wire.
func extend(token, seconds, key string) string {
	return "K" + token + seconds + key + "\n"
}

// letters returns n ASCII letters.
func letters(n int) string { return strings.Repeat("k", n) }

// longestKeys returns a key set of n keys, each of the maximum length.
func longestKeys(n int) string {
	var keys []string
	for i := range n {
		keys = append(keys, fmt.Sprintf("%0128d", i))
	}
	return JoinKeys(keys...)
}

// fromHex decodes hexadecimal digits. Spaces separate the fields of a frame, and are ignored.
func fromHex(text string) []byte {
	b, err := hex.DecodeString(strings.ReplaceAll(text, " ", ""))
	if err != nil {
		panic(err)
	}
	return b
}
