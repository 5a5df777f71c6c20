package replica

import (
	"reflect"
	"strings"
	"testing"
)

func TestRecordBytes(t *testing.T) {
	for _, c := range []struct {
		record Record
		bytes  string
	}{
		{Record{RecordGrant, 0x0102030405060708, 30, []byte("hello"), Terms{}}, "g\x01\x02\x03\x04\x05\x06\x07\x08\x1e\x05hello"},
		{Record{RecordExtend, 1, 0x01020304, []byte("k"), Terms{}}, "k\x00\x00\x00\x00\x00\x00\x00\x01\x01\x02\x03\x04\x01k"},
		{Record{RecordRelease, 1, 0, []byte("k"), Terms{}}, "r\x00\x00\x00\x00\x00\x00\x00\x01\x01k"},
		{Record{RecordExpire, 1<<64 - 1, 0, []byte("k"), Terms{}}, "x\xff\xff\xff\xff\xff\xff\xff\xff\x01k"},
	} {
		got := AppendRecord([]byte("before"), &c.record)
		if string(got) != "before"+c.bytes {
			t.Errorf("%+v: %q, want %q", c.record, got[6:], c.bytes)
		}
		r, n, ok := ParseRecord([]byte(c.bytes + "behind"))
		if !ok {
			t.Errorf("ParseRecord refuses %q, want it accepted", c.bytes)
		}
		if n != len(c.bytes) {
			t.Errorf("ParseRecord(%q) consumed %d bytes, want %d", c.bytes, n, len(c.bytes))
		}
		if !reflect.DeepEqual(r, c.record) {
			t.Errorf("ParseRecord(%q) is %+v, want %+v", c.bytes, r, c.record)
		}
		for cut := range c.bytes {
			if _, _, ok := ParseRecord([]byte(c.bytes[:cut])); ok {
				t.Errorf("%q, cut to %d bytes, is taken for whole", c.bytes, cut)
			}
		}
	}
}

// Each field has a first and a last legal value.
func TestRecordRanges(t *testing.T) {
	one := strings.Repeat("\x00", 7) + "\x01"
	zero := strings.Repeat("\x00", 8)
	long := strings.Repeat("k", 128)
	for _, c := range []struct {
		bytes string
		ok    bool
	}{
		{"g" + one + "\x01\x01k", true},
		{"g" + one + "\xfa\x01k", true},
		{"g" + one + "\x00\x01k", false},
		{"g" + one + "\xfb\x01k", false},
		{"g" + one + "\x01\x00", false},
		{"g" + one + "\x01\x80" + long, true},
		{"g" + one + "\x01\x81" + long + "k", false},
		{"g" + zero + "\x01\x01k", false},
		{"k" + one + "\x00\x00\x00\x01\x01k", true},
		{"k" + one + "\xff\xff\xff\xff\x80" + long, true},
		{"k" + one + "\x00\x00\x00\x00\x01k", false},
		{"k" + zero + "\x00\x00\x00\x01\x01k", false},
		{"r" + zero + "\x01k", false},
		{"r" + one + "\x80" + long, true},
		{"r" + one + "\x81" + long + "k", false},
		{"x" + one + "\x01k", true},
		{"X" + one + "\x01k", false},
		{"\x00" + one + "\x01k", false},
		{"", false},
	} {
		if _, n, ok := ParseRecord([]byte(c.bytes)); ok != c.ok || ok && n != len(c.bytes) {
			t.Errorf("%q: ok %v, %d bytes", c.bytes, ok, n)
		}
	}
}
