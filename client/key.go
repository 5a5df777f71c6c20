package client

import (
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"strings"
	"unicode/utf8"

	"ticketing.example/codec"
)

// Key returns a legal key for any text, such as a person's name or a long URL (§10). Different
// texts give different keys, the same in every language. A legal key without '%' stays as it is.
func Key(text string) string {
	if text == "" {
		return "%"
	}
	key := make([]byte, 0, len(text))
	for text != "" {
		r, size := utf8.DecodeRuneInString(text)
		if r == utf8.RuneError && size == 1 || strings.ContainsRune("% \n\r", r) {
			key = fmt.Appendf(key, "%%%02X", text[0])
		} else {
			key = append(key, text[:size]...)
		}
		text = text[size:]
	}
	if len(key) <= codec.MaxKey {
		return string(key)
	}
	sum := sha256.Sum256(key)
	hash := "%%" + hex.EncodeToString(sum[:])
	return strings.ToValidUTF8(string(key[:codec.MaxKey-len(hash)]), "") + hash
}
