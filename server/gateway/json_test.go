package gateway

import (
	"bytes"
	"encoding/json"
	"maps"
	"testing"
	"unicode/utf8"
)

// No body panics the parser, and it sees the same members as package json.
func FuzzBody(f *testing.F) {
	for _, body := range []string{`{ }`, `{"":0}`, ` { "k\u0065y" : "a\\\",}:\\" , "keys":["]",{"a":[1,2]}], "limit":null } `, `{"token":"1","token":{}}`} {
		f.Add([]byte(body))
	}
	f.Fuzz(func(t *testing.T, body []byte) {
		for _, op := range operations {
			var req request
			if req.parse(body, op) == nil && len(req.keys) == 0 {
				t.Error("accepted without a key")
			}
		}
		var want map[string]json.RawMessage
		if json.Unmarshal(body, &want) != nil || !utf8.Valid(body) {
			return
		}
		got := maps.Collect(objectMembers(bytes.TrimSpace(body)))
		if !maps.EqualFunc(got, want, func(a []byte, b json.RawMessage) bool { return bytes.Equal(a, b) }) {
			t.Errorf("%q, want %q", got, want)
		}
	})
}
