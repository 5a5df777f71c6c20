package state

import (
	"strconv"
	"testing"

	"ticketing.example/internal/replica"
)

// pairs is an entry of 64 records: each of 32 keys is granted and released.
type pairs struct {
	keys  [32][24]byte
	turn  []byte
	entry []byte
}

func (p *pairs) encode(first uint64) []byte {
	p.turn = p.turn[:0]
	for i := range p.keys {
		key := p.keys[i][:]
		copy(key, "orders/customer/")
		strconv.AppendUint(key[:16], 1e7+(first+uint64(i))%1e7, 10)
		r := replica.Record{Kind: replica.RecordGrant, Token: first + uint64(i), Lease: 30, Key: key}
		p.turn = replica.AppendRecord(p.turn, &r)
		r.Kind = replica.RecordRelease
		p.turn = replica.AppendRecord(p.turn, &r)
	}
	p.entry = EncodeBatch(p.entry[:0], Header{}, p.turn)
	return p.entry
}

// BenchmarkApply is an entry of 64 records, with 10,000 other keys held.
func BenchmarkApply(b *testing.B) {
	m := New()
	for n := range uint64(10_000) {
		key := strconv.AppendUint([]byte("held/"), n, 10)
		if err := m.Apply(n+1, 1, entryOf(grant(n+1, string(key)))); err != nil {
			b.Fatal(err)
		}
	}
	var p pairs
	b.ReportAllocs()
	for b.Loop() {
		if err := m.Apply(m.Index()+1, 1, p.encode(m.Counter()+1)); err != nil {
			b.Fatal(err)
		}
	}
}

// BenchmarkSnapshot and BenchmarkLoad are of as many keys as there may be.
func BenchmarkSnapshot(b *testing.B) {
	m := full(b)
	b.ReportAllocs()
	for b.Loop() {
		m.Snapshot()
	}
}

// BenchmarkFreeze is the part of a snapshot that stops the Raft goroutine.
func BenchmarkFreeze(b *testing.B) {
	m := full(b)
	for b.Loop() {
		m.Freeze()
	}
}

func BenchmarkLoad(b *testing.B) {
	data := full(b).Snapshot()
	b.ReportAllocs()
	for b.Loop() {
		if _, err := Load(data); err != nil {
			b.Fatal(err)
		}
	}
}

func BenchmarkHeld(b *testing.B) {
	m := full(b)
	for b.Loop() {
		for range m.Held {
		}
	}
}

func full(b *testing.B) *Machine {
	m := New()
	for n := range uint64(MaxKeys) {
		key := strconv.AppendUint([]byte("orders/customer/"), n*0x9e3779b9%(1<<32), 16)
		if err := m.Apply(n+1, 1, entryOf(grant(n+1, string(key)))); err != nil {
			b.Fatal(err)
		}
	}
	return m
}

// A grant costs the memory of its key, nothing else costs any.
func TestApplyAllocates(t *testing.T) {
	m, p := New(), &pairs{}
	apply := func() {
		if err := m.Apply(m.Index()+1, 1, p.encode(m.Counter()+1)); err != nil {
			t.Fatal(err)
		}
	}
	apply()
	if n := testing.AllocsPerRun(200, apply); n > 32 {
		t.Errorf("%v allocations for 32 grants and 32 releases", n)
	}
}
