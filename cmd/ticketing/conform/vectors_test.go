package conform_test

import (
	"bytes"
	"encoding/hex"
	"encoding/json"
	"os"
	"strings"
	"testing"

	"ticketing.example/auth"
	"ticketing.example/codec"
)

// vectors is clients/vectors.json, which the tests of every client read.
type vectors struct {
	Digests   []struct{ Secret, Nonce, Digest string }
	Greetings []struct {
		Line, Nonce       string
		Secret, Malformed bool
	}
	Requests []struct {
		Op, Key, Bytes string
		Wait, Lease    uint8
		Seconds        uint32
		Owner, Token   uint64 `json:",string"`
	}
	Replies []struct {
		Op, Text, Bytes string
		Owner, Token    uint64 `json:",string"`
	}
	ExtensionRequests []struct {
		Op, ID, Name, Keys, Bytes string
		Wait, Seconds             uint32
		Lease                     uint8
		Limit                     uint16
		Keep                      bool
		Owner, Token              uint64 `json:",string"`
	} `json:"extension_requests"`
	ExtensionReplies []struct {
		Op, Text, Bytes string
		Owner, Token    uint64 `json:",string"`
	} `json:"extension_replies"`
	Level2Requests []level2Request `json:"level2_requests"`
	Level2Replies  []level2Reply   `json:"level2_replies"`
	Malformed      []struct {
		Why, Bytes string
		PlainOnly  bool `json:"plain_only"`
	} `json:"malformed_replies"`
	Keys []struct {
		Key   string
		Valid bool
	}
}

type level2Request struct {
	Op, Keys, Bytes              string
	Channel, Generation, Seconds uint32
	WaitMillis                   uint32 `json:"wait_ms"`
	WaitedMillis                 uint32 `json:"waited_ms"`
	ClockMillis                  uint32 `json:"clock_ms"`
	Lease                        uint8
	Limit                        uint16
	Mix                          bool
	Owner, Token                 uint64 `json:",string"`
}

type level2Reply struct {
	Op, Text, Request, Bytes string
	Owner, Token             uint64 `json:",string"`
	Reason                   codec.Refusal

	Holders, Waiters, Limit, Largest uint16
	LeftMillis                       uint64 `json:"left_ms"`
	Kept, Reserved, Own, Paused      bool
	Disconnected                     bool
	Names                            []string
}

func readVectors(t *testing.T) (v vectors) {
	data, err := os.ReadFile("../../../clients/vectors.json")
	if err != nil {
		t.Fatal(err)
	}
	if err := json.Unmarshal(data, &v); err != nil {
		t.Fatal(err)
	}
	return v
}

func unhex(t *testing.T, text string) []byte {
	t.Helper()
	data, err := hex.DecodeString(text)
	if err != nil {
		t.Fatal(err)
	}
	return data
}

// TestVectors holds the vectors against the server's own code.
func TestVectors(t *testing.T) {
	v := readVectors(t)
	for _, d := range v.Digests {
		if got := string(auth.AppendResponse(nil, []byte(d.Secret), [auth.NonceSize]byte([]byte(d.Nonce)))); got != d.Digest+"\n" {
			t.Errorf("digest of %q and %q: %q, want %q", d.Secret, d.Nonce, got, d.Digest)
		}
	}
	for _, g := range v.Greetings {
		got, ok := auth.ParseGreeting([]byte(g.Line))
		if ok == g.Malformed || ok && (got.Required != g.Secret || string(got.Nonce[:]) != g.Nonce) {
			t.Errorf("greeting %q: %+v, %v", g.Line, got, ok)
		}
	}
	for _, q := range v.Requests {
		want := codec.AppendRelease(nil, q.Token, q.Key)
		switch q.Op {
		case "acquire":
			want = codec.AppendAcquire(nil, q.Owner, q.Wait, q.Lease, q.Key)
		case "extend":
			want = codec.AppendExtend(nil, q.Token, q.Seconds, q.Key)
		}
		if got := unhex(t, q.Bytes); !bytes.Equal(got, want) {
			t.Errorf("%s %q: %x, want %x", q.Op, q.Key, got, want)
		}
	}
	for _, q := range v.ExtensionRequests {
		var id [codec.ClientIDSize]byte
		copy(id[:], unhex(t, q.ID))
		want := map[string][]byte{
			"hello":   codec.AppendHello(nil, id, q.Name),
			"acquire": codec.AppendAcquireWith(nil, q.Owner, q.Wait, q.Lease, q.Limit, q.Keys),
			"release": codec.AppendRelease(nil, q.Token, q.Keys),
			"extend":  codec.AppendExtendWith(nil, q.Token, q.Seconds, q.Limit, q.Keep, q.Keys),
			"cancel":  codec.AppendCancel(nil, q.Owner, q.Keys),
		}[q.Op]
		if !bytes.Equal(unhex(t, q.Bytes), want) {
			t.Errorf("%+v, want %x", q, want)
		}
	}
	for i, p := range append(v.Replies, v.ExtensionReplies...) {
		parse := codec.ParseReply
		if i >= len(v.Replies) {
			parse = codec.ParseExtendedReply
		}
		var got codec.Reply
		frame := unhex(t, p.Bytes)
		n, err := parse(frame, &got)
		if err != nil {
			t.Errorf("reply %s cannot be parsed: %v", p.Bytes, err)
		}
		if n != len(frame) {
			t.Errorf("reply %s: the parser consumed %d bytes, want %d", p.Bytes, n, len(frame))
		}
		type fields struct {
			op           string
			token, owner uint64
			text         string
		}
		parsed := fields{string(rune(got.Op)), got.Token, got.Owner, string(got.Text)}
		if want := (fields{p.Op, p.Token, p.Owner, p.Text}); parsed != want {
			t.Errorf("reply %s is parsed as %+v, want %+v", p.Bytes, parsed, want)
		}
	}
	for _, m := range v.Malformed {
		if n, err := codec.ParseReply(unhex(t, m.Bytes), &codec.Reply{}); err == nil {
			t.Errorf("%s: a frame of %d bytes", m.Why, n)
		}
		if _, err := codec.ParseReply2(unhex(t, m.Bytes), &codec.Reply2{}); err == nil && !m.PlainOnly {
			t.Errorf("%s: a client with the extensions accepts it", m.Why)
		}
	}
	for _, k := range v.Keys {
		// A client refuses a carriage return, which the protocol allows (client-rules.md §1).
		if codec.CheckKey(k.Key) != k.Valid && k.Key != "a\r" {
			t.Errorf("key %q: valid is not %v", k.Key, k.Valid)
		}
	}
	if len(v.Digests)*len(v.Greetings)*len(v.Requests)*len(v.Replies)*len(v.Malformed)*len(v.Keys)*len(v.ExtensionRequests)*len(v.ExtensionReplies) == 0 {
		t.Error("a list is empty")
	}
}

func TestLevel2Vectors(t *testing.T) {
	v := readVectors(t)
	if len(v.Level2Requests) == 0 || len(v.Level2Replies) == 0 {
		t.Fatal("a list is empty")
	}
	for _, q := range v.Level2Requests {
		attempt := codec.Attempt{Owner: q.Owner, WaitMillis: q.WaitMillis, WaitedMillis: q.WaitedMillis,
			ClockMillis: q.ClockMillis, Limit: q.Limit, LeaseSeconds: q.Lease, MixLimits: q.Mix}
		want := map[string][]byte{
			"hello":   codec.AppendHello2(nil, q.Channel, q.Generation),
			"acquire": codec.AppendAttempt(nil, &attempt, q.Keys),
			"renew":   codec.AppendRenew(nil, q.Token, q.Seconds, q.Limit, q.Keys),
			"inspect": codec.AppendInspect(nil, q.Owner, q.Keys),
		}[q.Op]
		if !bytes.Equal(unhex(t, q.Bytes), want) {
			t.Errorf("%+v, want %x", q, want)
		}
	}
	for _, p := range v.Level2Replies {
		if want := p.encode(); !bytes.Equal(unhex(t, p.Bytes), want) {
			t.Errorf("%+v, want %x", p, want)
		}
	}
}

// encode returns the frame that a server sends for the fields of p.
func (p level2Reply) encode() []byte {
	server := codec.Wire{Protocol: codec.Protocol1Extended}
	switch codec.Op(p.Op[0]) {
	case codec.OpRefused:
		return codec.AppendRefused(nil, p.Owner, codec.Op(p.Request[0]), p.Reason, p.Text)
	case codec.OpInspected:
		body := codec.AppendInspection(nil, &codec.Inspection{Names: p.Names, LeftMillis: p.LeftMillis,
			Holders: p.Holders, Waiters: p.Waiters, Limit: p.Limit, LargestLimit: p.Largest,
			Kept: p.Kept, Reserved: p.Reserved, Own: p.Own, Paused: p.Paused, Disconnected: p.Disconnected})
		return server.AppendResult(nil, &codec.Result{Status: codec.StatusInspected, ID: p.Owner, Keys: body})
	}
	_, user, _ := strings.Cut(p.Text, "=")
	return server.AppendResult(nil, &codec.Result{Status: codec.StatusWelcome2, ID: p.Token, Keys: []byte(user)})
}
