package admin

import (
	"strings"
	"testing"
)

// A lenient decoder would read a part of some of these bodies, or another key, and free that.
func TestMalformedChangeFreesNothing(t *testing.T) {
	const token = `"9223372036854775807"`
	const hold = `{"key":"Tenant-0/job-0","token":` + token + `}`
	for name, c := range map[string]struct{ path, body, want string }{
		"two objects": {"/keys/free", hold + "\n" + hold + "\n",
			"the body must be one JSON object: invalid character '{' after top-level value, at byte 55"},
		"an array": {"/keys/free", "[" + hold + "]", "the body must be one JSON object"},
		"nothing":  {"/keys/free", "", "the body must be one JSON object: unexpected EOF, at byte 0"},
		"a member twice": {"/keys/free-matching", `{"prefix":"other","prefix":"Tenant","up_to_token":` + token + `}`,
			`"prefix" is given twice`},
		"invalid UTF-8":    {"/keys/free", `{"key":"job-` + "\xff" + `","token":` + token + `}`, `"key" must be valid UTF-8`},
		"a lone surrogate": {"/keys/free", `{"key":"job-\ud800","token":` + token + `}`, `"key" must be valid UTF-8`},
		"another case": {"/keys/free-matching", `{"Prefix":"Tenant","up_to_token":` + token + `}`,
			`"Prefix" is unknown: must be one of key, prefix, holder, up_to_token, cursor`},
		"a token without quotes": {"/keys/free", `{"key":"Tenant-0/job-0","token":9223372036854775807}`,
			`"token" must be a fencing token, in quotes`},
		"a number as a key":  {"/keys/free", `{"key":7,"token":` + token + `}`, `"key" must be a string`},
		"a number in quotes": {"/connections/end", `{"number":"7"}`, `"number" must be a positive integer`},
		"a flag in quotes":   {"/cluster/init", `{"force":"true"}`, `"force" must be true or false`},
		"no token":           {"/keys/free", `{"key":"Tenant-0/job-0"}`, `"token" is required`},
		"null as a token":    {"/keys/free", `{"key":"Tenant-0/job-0","token":null}`, `"token" is required`},
		"no key":             {"/keys/free", `{"token":` + token + `}`, `"key" is required`},
		"null":               {"/keys/free", `null`, `"key" is required`},
		"no number":          {"/connections/end", `{"address":"10.0.0.7:3"}`, `"number" is required`},
		"no address":         {"/connections/end", `{"number":7}`, `"address" is required`},
	} {
		t.Run(name, func(t *testing.T) {
			source := newFake()
			source.locks = append(manyLocks(1), manyLocks(1)...)
			source.locks[1].Key = []byte("job-\ufffd")
			url, _ := listen(t, newServer(t, source))
			code, answer := post(t, url, c.path, c.body)
			if code != 400 {
				t.Errorf("status is %d, want 400", code)
			}
			if answer.Error != c.want {
				t.Errorf("the error is %q, want %q", answer.Error, c.want)
			}
			if len(source.freed) > 0 {
				t.Errorf("the freed keys are %q, want none", source.freed)
			}
		})
	}
}

// A reserved key is listed with that token, and "keys free" sends it.
func TestATokenOfZeroIsNotMissing(t *testing.T) {
	source := newFake()
	source.locks = manyLocks(1)
	source.locks[0].Reserved = true
	url, _ := listen(t, newServer(t, source))
	_, answer := post(t, url, "/keys/free", `{"key":"Tenant-0/job-0","token":"0"}`)
	if want := "the key is reserved by a set"; !strings.Contains(answer.Error, want) {
		t.Errorf("the error is %q, want %q in it", answer.Error, want)
	}
}
