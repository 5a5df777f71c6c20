package codec

import (
	"bytes"
	"slices"
	"strings"
)

// A key set is a group of keys that are locked together. It is encoded as its keys in ascending byte order,
// separated by spaces. No key contains a space, so a set of one key is just that key.
const (
	MaxSetKeys = 16
	MaxKeySet  = MaxSetKeys*(MaxKey+1) - 1 // bytes, including spaces
)

// JoinKeys returns the key set of legal keys, given in any order. Duplicates count once.
func JoinKeys(keys ...string) string {
	return strings.Join(slices.Compact(slices.Sorted(slices.Values(keys))), " ")
}

// CutKey splits the first key off a key set. rest is empty after the last key.
func CutKey(set []byte) (key, rest []byte) {
	if i := bytes.IndexByte(set, ' '); i >= 0 {
		return set[:i], set[i+1:]
	}
	return set, nil
}

// CheckKeySet reports whether set is 1 to 16 legal keys in strictly ascending order.
func CheckKeySet(set []byte) bool {
	var last []byte
	for range MaxSetKeys {
		key, rest := CutKey(set)
		if !CheckKey(key) || bytes.Compare(last, key) >= 0 {
			return false
		}
		if len(key) == len(set) {
			return true
		}
		last, set = key, rest
	}
	return false
}
