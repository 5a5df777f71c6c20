package state

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"ticketing.example/internal/replica"
)

// log feeds a machine entries of one proposer.
type log struct {
	testing.TB
	*Machine
	term uint64
}

func newLog(t testing.TB) *log { return &log{t, New(), 1} }

func grant(token uint64, key string) replica.Record {
	return replica.Record{Kind: replica.RecordGrant, Token: token, Lease: 30, Key: []byte(key)}
}

func release(token uint64, key string) replica.Record {
	return replica.Record{Kind: replica.RecordRelease, Token: token, Key: []byte(key)}
}

func entryOf(records ...replica.Record) []byte {
	var turn []byte
	for i := range records {
		turn = replica.AppendRecord(turn, &records[i])
	}
	return EncodeBatch(nil, Header{}, turn)
}

func (l *log) fits(records ...replica.Record) {
	l.Helper()
	if err := l.Apply(l.Index()+1, l.term, entryOf(records...)); err != nil {
		l.Fatal(err)
	}
}

// misfits applies an entry that must change index and term alone.
func (l *log) misfits(says string, records ...replica.Record) {
	l.Helper()
	before := l.Hash()
	err := l.Apply(l.Index()+1, l.term, entryOf(records...))
	if !errors.Is(err, ErrMisfit) || !strings.Contains(err.Error(), says) {
		l.Fatalf("%v, want %q", err, says)
	}
	if l.Hash() != before {
		l.Fatalf("an entry that does not fit changed the state: %v", err)
	}
}

func TestMostKeys(t *testing.T) {
	l := newLog(t)
	var entry []replica.Record
	for n := range uint64(MaxKeys - 1) {
		entry = append(entry, grant(n+1, fmt.Sprint("key-", n)))
	}
	l.fits(entry...)
	l.misfits("one key more than 65536", grant(MaxKeys, "last"), grant(MaxKeys+1, "one-more"))
	l.fits(grant(MaxKeys, "last"))
	l.misfits("one key more than 65536", grant(MaxKeys+1, "one-more"))
	l.fits(release(MaxKeys, "last"), grant(MaxKeys+1, "one-more"))
	m, err := Load(l.Snapshot())
	if err != nil {
		t.Fatalf("loading the snapshot of a full state: %v", err)
	}
	if m.Len() != MaxKeys {
		t.Fatalf("the loaded snapshot has %d keys, want %d", m.Len(), MaxKeys)
	}
	if m.Hash() != l.Hash() {
		t.Fatalf("the loaded snapshot's hash is %x, want %x", m.Hash(), l.Hash())
	}
}

// Tokens of one term come in any order; none is as small as one of an earlier
// term.
func TestTokensOfTerms(t *testing.T) {
	l := newLog(t)
	l.fits(grant(10, "a"), grant(3, "b"))
	l.fits(release(3, "b"), grant(7, "b"))
	l.term++
	l.fits()
	l.misfits("token 10 is not greater than 10", grant(11, "c"), grant(10, "d"))
	l.fits(grant(13, "c"), grant(11, "d"))
	if l.Counter() != 13 {
		t.Errorf("the last token is %d", l.Counter())
	}
}

// A lease ends by the clock that comes with the entries, which never goes back.
func TestEndsOfLeases(t *testing.T) {
	l := newLog(t)
	at := func(clock time.Duration, r replica.Record) {
		if err := l.Apply(l.Index()+1, 1, EncodeBatch(nil, Header{Clock: clock}, replica.AppendRecord(nil, &r))); err != nil {
			t.Fatal(err)
		}
	}
	at(5*time.Second, grant(1, "a"))
	at(4*time.Second, grant(2, "b"))
	at(7*time.Second, grant(3, "c"))
	want := map[string]time.Duration{"a": 35 * time.Second, "b": 35 * time.Second, "c": 37 * time.Second}
	for h := range l.Held {
		if h.Ends != want[h.Key]+AgreeWithin {
			t.Errorf("%q ends at %v, want %v", h.Key, h.Ends, want[h.Key]+AgreeWithin)
		}
	}
}

// An extended lease ends by the clock of its extension. What it is in all counts from
// the grant.
func TestEndsOfExtendedLeases(t *testing.T) {
	l := newLog(t)
	extend := func(token uint64, seconds uint32) replica.Record {
		return replica.Record{Kind: replica.RecordExtend, Token: token, Lease: seconds, Key: []byte("a")}
	}
	at := func(clock time.Duration, r replica.Record) error {
		return l.Apply(l.Index()+1, 1, EncodeBatch(nil, Header{Clock: clock}, replica.AppendRecord(nil, &r)))
	}
	for _, c := range []struct {
		clock       time.Duration
		record      replica.Record
		fits        bool
		lease, ends time.Duration
	}{
		{5 * time.Second, grant(1, "a"), true, 30 * time.Second, 35 * time.Second},
		{15 * time.Second, extend(1, 600), true, 610 * time.Second, 615 * time.Second},
		{16 * time.Second, extend(2, 700), false, 610 * time.Second, 615 * time.Second},
		{25 * time.Second, extend(1, 1), true, 21 * time.Second, 26 * time.Second},
	} {
		if err := at(c.clock, c.record); (err == nil) != c.fits {
			t.Errorf("at %v: %v", c.clock, err)
		}
		for h := range l.Held {
			if h.Lease != c.lease || h.Ends != c.ends+AgreeWithin {
				t.Errorf("at %v: %+v, want %v until %v", c.clock, h, c.lease, c.ends+AgreeWithin)
			}
		}
	}
}

func TestEndOfTokens(t *testing.T) {
	m := New()
	m.counter = 1<<64 - 2
	l := &log{t, m, 0}
	l.fits(grant(1<<64-1, "last"))
	l.term++
	l.fits()
	l.misfits("the last of the term before", grant(1<<64-1, "again"))
	if l.Counter() != 1<<64-1 {
		t.Fatal(l.Counter())
	}
	if m, err := Load(l.Snapshot()); err != nil || m.Hash() != l.Hash() {
		t.Fatalf("Load with the highest token: %v, want no error and the same hash", err)
	}
}

// A token that does not hold the key ends nothing.
func TestEnds(t *testing.T) {
	l := newLog(t)
	l.fits(grant(1, "a"), grant(2, "b"))
	for _, kind := range []byte{replica.RecordRelease, replica.RecordExpire} {
		l.misfits("held by 1", replica.Record{Kind: kind, Token: 2, Key: []byte("a")})
		l.misfits("held by 0", replica.Record{Kind: kind, Token: 1, Key: []byte("c")})
		l.misfits("held by 0", release(1, "a"), replica.Record{Kind: kind, Token: 1, Key: []byte("a")})
	}
	l.misfits("held by 1", release(2, "b"), grant(3, "b"), grant(4, "c"), release(4, "c"), grant(6, "b2"), grant(5, "a"))
	l.fits(release(1, "a"), grant(3, "a"), replica.Record{Kind: replica.RecordExpire, Token: 3, Key: []byte("a")})
}

func TestMembers(t *testing.T) {
	l := newLog(t)
	set := func(m Member) error { return l.Apply(l.Index()+1, 1, EncodeMember(nil, Header{}, m)) }
	for id := range uint64(MaxMembers) {
		if err := set(Member{ID: id + 1, Name: fmt.Sprint("n", id)}); err != nil {
			t.Fatal(err)
		}
	}
	before := l.Hash()
	if err := set(Member{ID: 99, Name: "n99"}); !errors.Is(err, ErrMisfit) || l.Hash() != before {
		t.Errorf("adding a member beyond the limit: %v and hash %x, want ErrMisfit and hash %x", err, l.Hash(), before)
	}
	for _, m := range []Member{{ID: 1, Name: "n5"}, {ID: 99, Name: "n5"}, {Name: "n5"}} { // disks are not exchanged
		if err := set(m); !errors.Is(err, ErrMisfit) || l.Hash() != before {
			t.Errorf("setting %+v: %v and hash %x, want ErrMisfit and hash %x", m, err, l.Hash(), before)
		}
	}
	if err := l.Apply(l.Index()+1, 1, EncodeRemoval(nil, Header{}, Member{ID: 99, Name: "n5"})); !errors.Is(err, ErrMisfit) || l.Hash() != before {
		t.Errorf("removing a member by another ID: %v and hash %x, want ErrMisfit and hash %x", err, l.Hash(), before)
	}
	if err := set(Member{ID: 1, Name: "n0", Client: "elsewhere:5225"}); err != nil || l.Hash() == before {
		t.Errorf("changing a member's address: %v and hash %x, want no error and another hash than %x", err, l.Hash(), before)
	}
	if _, err := Load(l.Snapshot()); err != nil {
		t.Error(err)
	}
	for _, bad := range []Member{
		{ID: 9}, {ID: 9, Name: strings.Repeat("x", 256)}, {ID: 9, Name: "x", Peer: "a b"},
		{ID: 9, Name: "x", Client: "a\nb"}, {ID: 9, Name: "x", Client: strings.Repeat("x", 256)},
	} {
		if bad.Validate() == nil {
			t.Errorf("%.99v is valid", bad)
		}
	}
}

// An entry that cannot be read is the same to all nodes; one of another version
// is not, and so nothing may be made of it.
func TestEntriesOfOtherKinds(t *testing.T) {
	good := entryOf(grant(1, "a"))
	member := EncodeMember(nil, Header{}, Member{ID: 1, Name: "n1"})
	removal := EncodeRemoval(nil, Header{}, Member{ID: 1, Name: "n1"})
	for name, c := range map[string]struct {
		data []byte
		want error
	}{
		"other version":             {append([]byte{1}, good[1:]...), ErrVersion},
		"version 0":                 {append([]byte{0}, good[1:]...), ErrVersion},
		"other version, short":      {[]byte{5}, ErrVersion},
		"other kind":                {append([]byte{version, 'z'}, good[2:]...), ErrVersion},
		"cut header":                {good[:headerSize-1], ErrMisfit},
		"cut record":                {good[:len(good)-1], ErrMisfit},
		"more behind":               {append(good[:len(good):len(good)], 0), ErrVersion},
		"cut member":                {member[:len(member)-1], ErrMisfit},
		"more behind a member":      {append(member[:len(member):len(member)], 0), ErrMisfit},
		"cut removal":               {removal[:len(removal)-1], ErrMisfit},
		"unknown removal":           {removal, ErrMisfit},
		"invalid membership change": {member[:headerSize], ErrMisfit},
		"other change":              {append(append([]byte{}, member[:headerSize]...), '*', 0, 0, 0, 0, 0, 0, 0, 1), ErrMisfit},
		"no records":                {good[:headerSize], nil},
	} {
		m := New()
		before := m.Hash()
		err := m.Apply(1, 1, c.data)
		if !errors.Is(err, c.want) {
			t.Errorf("%s: Apply returned %v, want %v", name, err, c.want)
		}
		if m.Hash() != before {
			t.Errorf("%s: the state's hash is %x after Apply, want it unchanged at %x", name, m.Hash(), before)
		}
		// A misfit is skipped, but an entry of an unknown version leaves the state before it.
		wantIndex, wantTerm := uint64(1), uint64(1)
		if c.want == ErrVersion {
			wantIndex, wantTerm = 0, 0
		}
		if got := m.Index(); got != wantIndex {
			t.Errorf("%s: the index is %d after Apply, want %d", name, got, wantIndex)
		}
		if got := m.Term(); got != wantTerm {
			t.Errorf("%s: the term is %d after Apply, want %d", name, got, wantTerm)
		}
		if c.data[0] != version {
			want := fmt.Sprintf("version %d, this program knows versions 3 and 4", c.data[0])
			if !strings.Contains(fmt.Sprint(err), want) {
				t.Errorf("%s: Apply returned %v, want an error that contains %q", name, err, want)
			}
		}
	}
}

func TestHeader(t *testing.T) {
	want := Header{Kind: KindBatch, Proposer: 0x0102030405060708, Boot: 1<<64 - 1, Seq: 7, Clock: 1<<63 - 1}
	data := EncodeBatch([]byte("x"), want)
	got, err := DecodeHeader(data[1:])
	if err != nil {
		t.Fatalf("decoding a batch's header: %v", err)
	}
	if got != want {
		t.Errorf("a batch's decoded header is %+v, want %+v", got, want)
	}
	if data[0] != 'x' {
		t.Errorf("the buffer starts with %q after EncodeBatch appended to it, want still 'x'", data[0])
	}
	want.Kind = KindMember
	for _, data := range [][]byte{EncodeMember(nil, want, Member{ID: 1, Name: "n"}), EncodeRemoval(nil, want, Member{Name: "n"})} {
		got, err := DecodeHeader(data)
		if err != nil {
			t.Fatalf("decoding the header of the membership change %q: %v", data, err)
		}
		if got != want {
			t.Errorf("the decoded header of the membership change %q is %+v, want %+v", data, got, want)
		}
	}
	if _, err := DecodeHeader(nil); !errors.Is(err, ErrMisfit) {
		t.Errorf("DecodeHeader of an empty entry: %v, want ErrMisfit", err)
	}
}
