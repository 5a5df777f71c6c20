package codec

import (
	"strings"
	"testing"
)

// After a hello, the server accepts the requests of the extensions within their limits. Without a hello it
// refuses them all, as the parser of protocol 1 does.
func TestExtensionRequests(t *testing.T) {
	const (
		owner, token = 1, 1
		wait, lease  = 0, 1 // seconds
		keep         = true

		// Values of the limit, the maximum number of holders. An acquire needs at least 1.
		limitZero, exclusive, twoHolders = 0, 1, 2
	)
	for name, c := range map[string]struct {
		frame  []byte
		reason Reason
	}{
		"longest wait, lease and set": {AppendAcquireWith(nil, owner, MaxLongWait, refMaxLease, exclusive, longestKeys(refMaxSetKeys)), ReasonNone},
		"read lock":                   {AppendAcquireWith(nil, owner, wait, lease, LimitShared, "k"), ReasonNone},
		"release of a set":            {AppendRelease(nil, token, longestKeys(refMaxSetKeys)), ReasonNone},
		"extend with keep":            {AppendExtendWith(nil, token, lease, limitZero, keep, "a b"), ReasonNone},
		"cancel":                      {AppendCancel(nil, owner, "a b"), ReasonNone},

		"wait too long":        {AppendAcquireWith(nil, owner, MaxLongWait+1, lease, exclusive, "k"), ReasonBadRequest},
		"acquire with limit 0": {AppendAcquireWith(nil, owner, wait, lease, limitZero, "k"), ReasonBadRequest},
		"lease too long":       {AppendAcquireWith(nil, owner, wait, refMaxLease+1, exclusive, "k"), ReasonBadLease},
		"extend by 0 s":        {AppendExtendWith(nil, token, 0, exclusive, !keep, "k"), ReasonBadLease},

		"set as a semaphore":              {AppendAcquireWith(nil, owner, wait, lease, twoHolders, "a b"), ReasonBadKey},
		"descending keys":                 {AppendCancel(nil, owner, "b a"), ReasonBadKey},
		"trailing space":                  {AppendRelease(nil, token, "a "), ReasonBadKey},
		"one key too many":                {AppendRelease(nil, token, "a b c d e f g h i j k l m n o p q"), ReasonBadKey},
		"one long key too many":           {AppendRelease(nil, token, longestKeys(refMaxSetKeys+1)), ReasonLineTooLong},
		"set in an acquire of protocol 1": {AppendAcquire(nil, owner, wait, lease, "a b"), ReasonBadKey},
	} {
		_, got := parseAs(Protocol1Extended, c.frame)
		if want := frameUnless(c.reason, c.frame); got != want {
			t.Errorf("%s, after a hello: the outcome is %v, want %v", name, got, want)
		}

		_, got = parseAs(Protocol1, c.frame)
		if got.fault == nil {
			t.Errorf("%s, without a hello: the outcome is %v, want malformed", name, got)
		}
		if want := requestOutcome(ParseRequest(c.frame, new(Request))); got != want {
			t.Errorf("%s, without a hello: the outcome is %v, want that of ParseRequest, %v", name, got, want)
		}
	}
}

// A hello enables the extensions, and carries the client's ID and a name of up to 96 bytes.
func TestHelloWithALegalName(t *testing.T) {
	clientID := [ClientIDSize]byte{7}
	for _, name := range []string{"", "web-1 <b>é</b>", strings.Repeat("n", refMaxName)} {
		if !CheckName(name) {
			t.Errorf("CheckName(%q) = false, want true", name)
		}
		var server Wire
		var command Command
		hello := AppendHello(nil, clientID, name)
		if got, want := requestOutcome(server.Parse(hello, &command, nil)), frameOf(len(hello)); got != want {
			t.Errorf("hello of %q: the outcome is %v, want %v", name, got, want)
		}
		if server.Protocol != Protocol1Extended {
			t.Errorf("hello of %q: the protocol is %d, want Protocol1Extended", name, server.Protocol)
		}
		gotID, gotName, _ := ParseHello(command.Keys)
		if gotID != clientID {
			t.Errorf("hello of %q: the client ID is read as %x, want %x", name, gotID, clientID)
		}
		if gotName != name {
			t.Errorf("the name is read as %q, want %q", gotName, name)
		}
	}
}

// A hello is refused if its name is too long or has a control character.
func TestHelloWithAnIllegalName(t *testing.T) {
	clientID := [ClientIDSize]byte{7}
	for _, name := range []string{strings.Repeat("n", refMaxName+1), "a\x1b", "\u009b"} {
		if CheckName(name) {
			t.Errorf("CheckName(%q) = true, want false", name)
		}
		var server Wire
		hello := AppendHello(nil, clientID, name)
		if got, want := requestOutcome(server.Parse(hello, new(Command), nil)), malformed("bad_key"); got != want {
			t.Errorf("hello of %q: the outcome is %v, want %v", name, got, want)
		}
		if server.Protocol != Protocol1 {
			t.Errorf("hello of %q: the protocol is %d, want still Protocol1", name, server.Protocol)
		}
	}
}

func TestParseHelloNeedsAClientID(t *testing.T) {
	if _, _, ok := ParseHello(nil); ok {
		t.Error("ParseHello accepts an empty text, want it refused")
	}
}
