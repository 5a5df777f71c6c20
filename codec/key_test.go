package codec

import (
	"bytes"
	"strings"
	"testing"
)

// keyCase is a key without '\n' and whether §2 allows it.
type keyCase struct {
	name, key string
	legal     bool
}

// keyCases says which keys are legal. The tests of requests and replies put the same keys into frames.
// Parsers read a key eight bytes at a time, so some cases have their special byte in the eighth or ninth place.
func keyCases() []keyCase {
	return []keyCase{
		// A key has 1 to 128 bytes, however many characters those are.
		{"of 0 bytes", "", false},
		{"of 1 byte", "k", true},
		{"of 127 bytes", letters(127), true},
		{"of 128 bytes", letters(128), true},
		{"of 129 bytes", letters(129), false},
		{"of 170 bytes", letters(170), false},
		{"of 128 bytes, 64 characters", strings.Repeat("é", 64), true},
		{"of 129 bytes, 65 characters", strings.Repeat("é", 64) + "k", false},
		{"of 130 bytes, the last character starts at byte 128", letters(127) + "€", false},
		{"of 128 bytes, the last character cut", letters(126) + "€"[:2], false},

		// Control characters are legal.
		{"CR", "\r", true},
		{"with CR last", "key\r", true},
		{"NUL", "\x00", true},
		{"of eight NUL", "\x00\x00\x00\x00\x00\x00\x00\x00", true},
		{"tab", "\t", true},
		{"with tab in the ninth place", "12345678\t", true},
		{"DEL", "\x7f", true},
		{"with every other control character", "\x01\x02\x03\x04\x05\x06\x07\x08\x0b\x0c\x0e\x1f", true},
		{"of letters that are also ops", "ARTBNMLE", true},

		// The ASCII space is illegal. Other Unicode spaces are legal.
		{"space", " ", false},
		{"space first", " key", false},
		{"space last", "key ", false},
		{"space inside", "a key", false},
		{"space in the eighth place", "1234567 ", false},
		{"space in the ninth place", "12345678 ", false},
		{"space after a tab", "1\t3 5", false},
		{"space after a two-byte character", "é x", false},
		{"space last of 128", letters(127) + " ", false},
		{"no-break space", "a\u00a0b", true},
		{"line separator", "a\u2028b", true},

		// All well-formed UTF-8 is legal: the lowest and highest character of each size, and special ones.
		{"two bytes lowest", "\xc2\x80", true},
		{"two bytes highest", "\xdf\xbf", true},
		{"three bytes lowest", "\xe0\xa0\x80", true},
		{"below surrogates", "\xed\x9f\xbf", true},
		{"above surrogates", "\xee\x80\x80", true},
		{"three bytes highest", "\xef\xbf\xbf", true},
		{"four bytes lowest", "\xf0\x90\x80\x80", true},
		{"four bytes highest", "\xf4\x8f\xbf\xbf", true},
		{"byte order mark", "\xef\xbb\xbfkey", true},
		{"replacement character", "\ufffd", true},
		{"characters of every size", "aéx€y😀z", true},

		// Ill-formed UTF-8 is illegal. "Cut" means that a character lacks its last bytes.
		{"continuation alone", "\x80", false},
		{"continuation last", "key\xbf", false},
		{"continuation too many", "é\x80", false},
		{"0xFF", "\xff", false},
		{"0xFE inside", "a\xfeb", false},
		{"two bytes cut", "key\xc3", false},
		{"two bytes cut inside", "\xc3key", false},
		{"three bytes cut at one", "key\xe2", false},
		{"three bytes cut at two", "key\xe2\x82", false},
		{"three bytes cut inside", "\xe2\x82key", false},
		{"four bytes cut at one", "\xf0", false},
		{"four bytes cut at two", "\xf0\x9f", false},
		{"four bytes cut at three", "\xf0\x9f\x98", false},
		{"cut in the eighth place", "1234567\xc3", false},
		{"complete across the eighth place", "1234567é", true},
		{"surrogate lowest", "\xed\xa0\x80", false},
		{"surrogate highest", "\xed\xbf\xbf", false},
		{"surrogate pair", "\xed\xa0\xbd\xed\xb8\x80", false},
		{"overlong in two bytes", "\xc0\xaf", false},
		{"overlong NUL", "\xc0\x80", false},
		{"overlong highest in two bytes", "\xc1\xbf", false},
		{"overlong in three bytes", "\xe0\x9f\xbf", false},
		{"overlong in four bytes", "\xf0\x8f\xbf\xbf", false},
		{"overlong space", "\xc0\xa0", false},
		{"overlong newline", "\xc0\x8a", false},
		{"above U+10FFFF", "\xf4\x90\x80\x80", false},
		{"lead 0xF5", "\xf5\x80\x80\x80", false},
		{"five bytes", "\xf8\x88\x80\x80\x80", false},
	}
}

// CheckKey accepts exactly the legal keys, in any string or byte slice type. A key with '\n' is illegal too.
func TestCheckKey(t *testing.T) {
	type namedString string
	cases := append(keyCases(),
		keyCase{"newline", "\n", false},
		keyCase{"newline first", "\nkey", false},
		keyCase{"newline last", "key\n", false},
		keyCase{"newline after a tab", "\tk\n", false},
		keyCase{"newline in the ninth place", "12345678\n", false},
		keyCase{"newline last of 128", letters(127) + "\n", false},
	)
	for _, c := range cases {
		for checker, got := range map[string]bool{
			"CheckKey of a string":       CheckKey(c.key),
			"CheckKey of a []byte":       CheckKey([]byte(c.key)),
			"CheckKey of a named string": CheckKey(namedString(c.key)),
			"the reference":              refKey([]byte(c.key)),
		} {
			if got != c.legal {
				t.Errorf("key %s, %q: %s returns %v, want %v", c.name, c.key, checker, got, c.legal)
			}
		}
	}
}

// plainPrefix counts the leading bytes in 0x21..0x7F. It tests a word of eight bytes with one subtraction, in which
// a borrow can change a neighbouring byte. The count must be exact for every pair of neighbours.
func TestPlainPrefixStopsAtTheFirstOtherByte(t *testing.T) {
	byteByByte := func(b []byte) int {
		for i, c := range b {
			if c <= 0x20 || c >= 0x80 {
				return i
			}
		}
		return len(b)
	}
	const length = 8 + 8 + 3 // two words and a tail
	// The pair is within a word (0, 6), across a word's end (7, 15), or in the tail (16, 17).
	for _, offset := range []int{0, 6, 7, 15, 16, 17} {
		b := bytes.Repeat([]byte("!"), length)
		for first := range 256 {
			for second := range 256 {
				b[offset], b[offset+1] = byte(first), byte(second)
				if got, want := plainPrefix(b), byteByByte(b); got != want {
					t.Fatalf("plainPrefix(%q) = %d, want %d", b, got, want)
				}
			}
		}
	}
}

func TestPlainPrefixCountsAllOfAPlainText(t *testing.T) {
	for length := range 40 {
		b := bytes.Repeat([]byte("~"), length)
		if got := plainPrefix(b); got != length {
			t.Errorf("plainPrefix(%q) = %d, want %d", b, got, length)
		}
	}
}

// FuzzCheckKey checks that CheckKey matches the reference on any bytes.
func FuzzCheckKey(f *testing.F) {
	for _, c := range keyCases() {
		f.Add([]byte(c.key))
	}
	f.Fuzz(func(t *testing.T, key []byte) {
		if got, want := CheckKey(key), refKey(key); got != want {
			t.Fatalf("CheckKey(%q) = %v, want %v", key, got, want)
		}
	})
}
