package gateway

import (
	"strings"
	"testing"
)

// No body panics the parser.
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
	})
}

func TestErrorsOfABodyNameTheCause(t *testing.T) {
	op := operation{fields: []string{"key", "keys", "name"}}
	for body, want := range map[string]string{
		`{"key":null,"key":"k"}`:     "is given twice",
		`{"key":"a","k\u0065y":"b"}`: "is given twice",
		`{"keys":["a","\udc00"]}`:    "must be valid UTF-8",
		`{"key":{"a":1,"a":2}}`:      "must not contain an object",
		`{"key":"k",}`:               "must be a JSON object: invalid character",
		`{"key":"k"`:                 "must be a JSON object: unexpected EOF",
		`{"name":1,"key":2}`:         "is 1: must be a string", // the first field
		`[{"key":"k"}]`:              "must be a JSON object",
		`[{"key":"a","key":"b"}]`:    "the body must be a JSON object",
		`null`:                       "must be a JSON object",
		`{"key":"k"}{}`:              "must be a JSON object: invalid character",
		`{"key":}`:                   "must be a JSON object: ",
	} {
		err := new(request).parse([]byte(body), op)
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: the error is %v, want %q in it", body, err, want)
		}
	}
}
