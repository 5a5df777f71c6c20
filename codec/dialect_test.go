package codec

import (
	"encoding/binary"
	"fmt"
	"testing"
)

// An acquire has two formats. Standard has one byte each for the wait and the lease, and Wide has two. A Standard
// acquire looks like a Wide one if its wait is 0, and its owner begins with a zero byte and a nonzero byte:
//
//	bytes     'A' | 00   | 1e    | 00 1e | 6 bytes | 2 bytes | the rest
//	Standard  op  | wait | lease | owner           | key
//	Wide      op  | wait         | lease | owner             | key

var dialectNames = [...]string{Standard: "Standard", Undecided: "Undecided", Wide: "Wide", PreferStandard: "PreferStandard"}

// wideAcquire writes an acquire as older third-party clients do.
func wideAcquire(wait, lease uint16, owner uint64, key string) string {
	b := binary.BigEndian.AppendUint16([]byte{'A'}, wait)
	b = binary.BigEndian.AppendUint16(b, lease)
	return string(binary.BigEndian.AppendUint64(b, owner)) + key + "\n"
}

// feedPrefixes offers d each proper prefix of a frame, as if the bytes arrived one by one. Each must be incomplete.
func feedPrefixes(t *testing.T, d *Dialect, frame []byte, r *Request) {
	t.Helper()
	for cut := range frame {
		if got := requestOutcome(d.ParseRequest(frame[:cut], r)); got != needMore {
			t.Fatalf("the prefix %q is %v, want need more", frame[:cut], got)
		}
	}
}

// The first acquire of an undecided connection decides its dialect, and so how waits and leases are read.
func TestFirstAcquireDecidesTheDialect(t *testing.T) {
	const (
		owner          = 0xfedcba9876543210
		ambiguousOwner = "\x00\x1e\x05\x06\x07\x08\x09\x0a" // begins like a Wide lease of 30 s
	)
	longestKey := letters(MaxKey)
	for _, c := range []struct {
		name, in      string
		before, after Dialect
		want          string // the request's fields, or the reason for refusing it
	}{
		{"Standard", acquire(5, 30, someID, "key"),
			Undecided, Standard, "wait=5 lease=30 id=0x102030405060708 key=key"},
		{"Standard, wait 0, owner with two leading zero bytes", acquire(0, 30, "\x00\x00\x05\x06\x07\x08\x09\x0a", "key"),
			Undecided, Standard, "wait=0 lease=30 id=0x5060708090a key=key"},
		{"Standard, wait 0, owner without a leading zero byte", acquire(0, 30, someID, "key"),
			Undecided, Standard, "wait=0 lease=30 id=0x102030405060708 key=key"},
		{"looks Wide, but would then have no key", acquire(0, 30, ambiguousOwner, "ke"),
			Undecided, Standard, "wait=0 lease=30 id=0x1e05060708090a key=ke"},

		{"Wide", wideAcquire(5, 30, owner, "key"),
			Undecided, Wide, "wait=5 lease=30 id=0xfedcba9876543210 key=key"},
		{"Wide, longest wait, lease and key", wideAcquire(255, refMaxLease, owner, longestKey),
			Undecided, Wide, "wait=255 lease=250 id=0xfedcba9876543210 key=" + longestKey},
		{"Wide, wait 0 means the longest wait", wideAcquire(0, 30, owner, "key"),
			Undecided, Wide, "wait=255 lease=30 id=0xfedcba9876543210 key=key"},
		{"Wide, lease too long", wideAcquire(5, refMaxLease+1, 7, "k"),
			Undecided, Wide, "bad_lease"},
		{"Wide, the owner's last byte would end a Standard frame", wideAcquire(5, 30, '\n', "key"),
			Undecided, Wide, "wait=5 lease=30 id=0xa key=key"},
		{"Wide, header of newlines", wideAcquire('\n', '\n', allNewlines, "key"),
			Undecided, Wide, "wait=10 lease=10 id=0xa0a0a0a0a0a0a0a key=key"},

		{"a release decides nothing", release(someID, "key"),
			Undecided, Undecided, "wait=0 lease=0 id=0x102030405060708 key=key"},

		{"already Standard, looks Wide", acquire(0, 30, ambiguousOwner, "key"),
			Standard, Standard, "wait=0 lease=30 id=0x1e05060708090a key=key"},
		{"already Wide, wait 300 is capped", wideAcquire(300, 30, owner, "key"),
			Wide, Wide, "wait=255 lease=30 id=0xfedcba9876543210 key=key"},
		{"already Wide, release", release(someID, "key"),
			Wide, Wide, "wait=0 lease=0 id=0x102030405060708 key=key"},
		{"already Wide, lease 0", wideAcquire(1, 0, owner, "key"), Wide, Wide, "bad_lease"},
		{"already Wide, lease too long", wideAcquire(1, refMaxLease+1, owner, "key"), Wide, Wide, "bad_lease"},
		{"already Wide, lease with a legal low byte", wideAcquire(1, 256+30, owner, "key"), Wide, Wide, "bad_lease"},
		{"already Wide, empty key", wideAcquire(5, 30, owner, ""), Wide, Wide, "bad_key"},
		{"already Wide, key too long", wideAcquire(5, 30, owner, longestKey+"k"), Wide, Wide, "bad_key"},
	} {
		t.Run(c.name, func(t *testing.T) {
			dialect := c.before
			feedPrefixes(t, &dialect, []byte(c.in), new(Request))

			var r Request
			n, reason := dialect.ParseRequest([]byte(c.in+"X"), &r) // X begins the next frame
			got := reason.String()
			if reason == ReasonNone {
				got = fmt.Sprintf("wait=%d lease=%d id=%#x key=%s", r.Wait, r.Lease, r.ID, r.Key)
			}
			if got != c.want {
				t.Errorf("%q is read as %q, want %q", c.in, got, c.want)
			}
			if reason == ReasonNone && n != len(c.in) {
				t.Errorf("%d bytes were consumed, want %d", n, len(c.in))
			}
			if dialect != c.after {
				t.Errorf("the dialect is %s, want %s", dialectNames[dialect], dialectNames[c.after])
			}
		})
	}
}

// PreferStandard, unlike Undecided, reads an acquire as Wide only if it is not a legal Standard frame.
func TestLegalStandardFrameIsNeverReadAsWide(t *testing.T) {
	const ambiguousOwner = 1798000000000000 // a Unix time in microseconds, which has one leading zero byte
	legalInBoth := AppendAcquire(nil, ambiguousOwner, 0, 30, "invoice-7")
	legalOnlyAsWide := []byte(wideAcquire(0, 30, 1, "k")) // as Standard, its lease is 0
	for _, c := range []struct {
		name          string
		frame         []byte
		before, after Dialect
		key           string
	}{
		{"PreferStandard, legal in both", legalInBoth, PreferStandard, Standard, "invoice-7"},
		{"Undecided, legal in both", legalInBoth, Undecided, Wide, "voice-7"},
		{"PreferStandard, legal only as Wide", legalOnlyAsWide, PreferStandard, Wide, "k"},
	} {
		t.Run(c.name, func(t *testing.T) {
			var r Request
			dialect := c.before
			feedPrefixes(t, &dialect, c.frame, &r)
			if got, want := requestOutcome(dialect.ParseRequest(c.frame, &r)), frameOf(len(c.frame)); got != want {
				t.Fatalf("%q is %v, want %v", c.frame, got, want)
			}
			if dialect != c.after {
				t.Errorf("the dialect is %s, want %s", dialectNames[dialect], dialectNames[c.after])
			}
			if string(r.Key) != c.key {
				t.Errorf("the key is %q, want %q", r.Key, c.key)
			}
		})
	}
}
