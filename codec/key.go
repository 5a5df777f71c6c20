package codec

import (
	"bytes"
	"math/bits"
	"unicode/utf8"
)

// CheckKey reports whether key is legal (§2): 1 to 128 bytes of valid UTF-8
// with no space and no '\n'. Every other byte is allowed, '\r', NUL and tab
// too. It does not allocate.
func CheckKey[K ~string | ~[]byte](key K) bool {
	if !isKeyLength(len(key)) {
		return false
	}
	text := []byte(key)
	return isValidKeyText(text[plainPrefix(text):])
}

func isKeyLength(n int) bool { return 0 < n && n <= MaxKey }

// scanRest finds the '\n' that terminates the text at the front of b, where plain is plainPrefix(b). It
// returns the text's length, or -1 if b has no '\n', and whether the text passes isValidKeyText.
func scanRest(b []byte, plain int) (length int, clean bool) {
	rest := b[plain:]
	n := bytes.IndexByte(rest, '\n')
	if n < 0 {
		return -1, false
	}
	return plain + n, isValidKeyText(rest[:n])
}

// isValidKeyText reports whether text is valid UTF-8 without a space or '\n'. The compiler can prove that it
// only reads text, so CheckKey's conversion from a string does not copy.
func isValidKeyText(text []byte) bool {
	for _, c := range text {
		if c == ' ' || c == '\n' {
			return false
		}
	}
	return utf8.Valid(text)
}

// plainPrefix returns the number of leading bytes of b that are plain, that is, in 0x21..0x7F. Nearly every
// key is plain and followed by '\n', so one pass both validates it and finds its end. Searching for the '\n'
// first and then validating takes a third longer for 24 bytes.
//
// It tests eight bytes at once: subtracting 0x21 from each sets the top bit of those below 0x21, and those
// above 0x7F have it set already. A borrow can only corrupt bytes above a marked byte, so the lowest mark is
// exact.
func plainPrefix(b []byte) int {
	const (
		each   = 0x0101010101010101
		lowest = each * (' ' + 1)
		top    = each * 0x80
	)
	i := 0
	for ; i < len(b)-7; i += 8 { // one load, and no bounds check in this form
		word := uint64(b[i]) | uint64(b[i+1])<<8 | uint64(b[i+2])<<16 | uint64(b[i+3])<<24 |
			uint64(b[i+4])<<32 | uint64(b[i+5])<<40 | uint64(b[i+6])<<48 | uint64(b[i+7])<<56
		if marks := (word - lowest | word) & top; marks != 0 {
			return i + bits.TrailingZeros64(marks)/8
		}
	}
	for ; i < len(b); i++ {
		if c := b[i]; c <= ' ' || c >= utf8.RuneSelf {
			break
		}
	}
	return i
}
