package codec

import (
	"encoding/binary"
	"fmt"
	"strings"
	"testing"
)

// wideAcquire writes an acquire as published clients do.
func wideAcquire(wait, lease uint16, owner uint64, key string) string {
	b := binary.BigEndian.AppendUint16([]byte{'A'}, wait)
	b = binary.BigEndian.AppendUint16(b, lease)
	return string(binary.BigEndian.AppendUint64(b, owner)) + key + "\n"
}

// The first acquire behind a digest decides how wait and lease are read.
func TestDialect(t *testing.T) {
	const owner = 0xfedcba9876543210
	k := strings.Repeat("k", MaxKey)
	for _, c := range []struct {
		name, in    string
		began, then Dialect
		want        string // wait, lease, owner, key or a reason
	}{
		{"one byte each", acquire(5, 30, number, "key"), Undecided, Standard, "5 30 0x102030405060708 key"},
		{"one byte each, wait 0, small owner", acquire(0, 30, "\x00\x00\x05\x06\x07\x08\x09\x0a", "key"), Undecided, Standard, "0 30 0x5060708090a key"},
		{"one byte each, wait 0, great owner", acquire(0, 30, number, "key"), Undecided, Standard, "0 30 0x102030405060708 key"},
		{"without a digest nothing is decided", acquire(0, 30, "\x00\x1e\x05\x06\x07\x08\x09\x0a", "key"), Standard, Standard, "0 30 0x1e05060708090a key"},
		{"two bytes each", wideAcquire(5, 30, owner, "key"), Undecided, Wide, "5 30 0xfedcba9876543210 key"},
		{"two bytes each, the longest", wideAcquire(255, 250, owner, k), Undecided, Wide, "255 250 0xfedcba9876543210 " + k},
		{"two bytes each, for ever", wideAcquire(0, 30, owner, "key"), Undecided, Wide, "255 30 0xfedcba9876543210 key"},
		{"two bytes each, lease 251", wideAcquire(5, 251, 7, "k"), Undecided, Wide, "bad_lease"},
		{"two bytes each, an owner that ends like a frame", wideAcquire(5, 30, 10, "key"), Undecided, Wide, "5 30 0xa key"},
		{"a header of newlines", wideAcquire(10, 10, allNewlines, "key"), Undecided, Wide, "10 10 0xa0a0a0a0a0a0a0a key"},
		{"decided, and longer than there is", wideAcquire(300, 30, owner, "key"), Wide, Wide, "255 30 0xfedcba9876543210 key"},
		{"decided, lease 0", wideAcquire(1, 0, owner, "key"), Wide, Wide, "bad_lease"},
		{"decided, lease 251", wideAcquire(1, 251, owner, "key"), Wide, Wide, "bad_lease"},
		{"decided, lease 256+30", wideAcquire(1, 286, owner, "key"), Wide, Wide, "bad_lease"},
		{"two bytes each, no key", wideAcquire(5, 30, owner, ""), Wide, Wide, "bad_key"},
		{"two bytes each, long key", wideAcquire(5, 30, owner, k+"k"), Wide, Wide, "bad_key"},
		{"one byte each, a key too short for two", acquire(0, 30, "\x00\x1e\x05\x06\x07\x08\x09\x0a", "ke"), Undecided, Standard, "0 30 0x1e05060708090a ke"},
		{"a release", release(number, "key"), Undecided, Undecided, "0 0 0x102030405060708 key"},
		{"a release, decided", release(number, "key"), Wide, Wide, "0 0 0x102030405060708 key"},
	} {
		t.Run(c.name, func(t *testing.T) {
			d := c.began
			for n := range len(c.in) { // every proper prefix is an incomplete frame
				if size, reason := d.ParseRequest([]byte(c.in[:n]), &Request{}); size != 0 || reason != ReasonNone {
					t.Fatalf("%q: n=%d %v, want need more", c.in[:n], size, reason)
				}
			}
			var r Request
			n, reason := d.ParseRequest([]byte(c.in+"X"), &r)
			got := reason.String()
			if reason == ReasonNone {
				got = fmt.Sprintf("%d %d %#x %s", r.Wait, r.Lease, r.ID, r.Key)
			}
			if got != c.want || d != c.then || reason == ReasonNone && n != len(c.in) {
				t.Errorf("%q: %s, n=%d, dialect %d; want %s, dialect %d", c.in, got, n, d, c.want, c.then)
			}
		})
	}
}
