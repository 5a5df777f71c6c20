package gateway

import (
	"bytes"
	"encoding/json"
	"iter"
	"regexp"
	"slices"
	"unicode/utf8"
)

// objectMembers yields the names and raw values of a valid JSON object, duplicates included, for request.parse.
// Doing this with a json.Decoder would take a tenth of the whole request's CPU time.
func objectMembers(object []byte) iter.Seq2[string, []byte] {
	return func(yield func(string, []byte) bool) {
		// The current member starts at from, and its name ends at colon.
		from, colon := 1, 0
		depth := 0 // of nested arrays and objects
		quoted := false
		for i := 1; i < len(object); i++ {
			switch c := object[i]; {
			case c == '\\':
				i++
			case c == '"':
				quoted = !quoted
			case quoted:
			case c == '{' || c == '[':
				depth++
			case depth > 0 && (c == '}' || c == ']'):
				depth--
			case depth > 0:
			case c == ':':
				colon = i
			case colon > from && (c == ',' || c == '}'): // a member ends; an empty object has no colon
				var name string
				setString(&name, bytes.TrimSpace(object[from:colon]))
				from = i + 1
				if !yield(name, bytes.TrimSpace(object[colon+1:i])) {
					return
				}
			}
		}
	}
}

func hasEscapes(value []byte) bool { return bytes.IndexByte(value, '\\') >= 0 }

// setString decodes a valid JSON value into a string, and reports whether it could.
func setString(into *string, value []byte) bool {
	if value[0] != '"' || hasEscapes(value) {
		return json.Unmarshal(value, into) == nil
	}
	*into = string(value[1 : len(value)-1])
	return true
}

// escapes matches each JSON escape, taking a surrogate pair as one. Group 1 matches an unpaired surrogate.
var escapes = regexp.MustCompile(`(?i)\\ud[89ab]..\\ud[c-f]..|(\\ud[89a-f])|\\.`)

// isUnicode reports whether a JSON value is UTF-8 and has no unpaired surrogate.
func isUnicode(value []byte) bool {
	unpaired := func(match [][]byte) bool { return match[1] != nil }
	return utf8.Valid(value) && !(hasEscapes(value) && slices.ContainsFunc(escapes.FindAllSubmatch(value, -1), unpaired))
}
