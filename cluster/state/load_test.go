package state

import (
	"bytes"
	"encoding/binary"
	"errors"
	"hash/crc32"
	"os"
	"strings"
	"testing"
	"time"
)

// sample is a machine with something of everything.
func sample(t testing.TB) *Machine {
	l := newLog(t)
	l.fits(grant(9, "a"), grant(12, "b"), grant(3, "cc"), grant(20, "d"))
	for id, name := range []string{"n1", "n2", "n3"} {
		member := Member{ID: uint64(10 + id), Name: name, Peer: "127.0.1.1:7500", Client: "127.0.1.1:5225"}
		if err := l.Apply(l.Index()+1, 1, EncodeMember(nil, Header{}, member)); err != nil {
			t.Fatal(err)
		}
	}
	return l.Machine
}

// sealed appends the right checksum.
func sealed(body []byte) []byte {
	return binary.BigEndian.AppendUint32(bytes.Clone(body), crc32.Checksum(body, crc32.MakeTable(crc32.Castagnoli)))
}

// No byte of a snapshot can change or be missing.
func TestDamagedSnapshots(t *testing.T) {
	good := sample(t).Snapshot()
	if m, err := Load(good); err != nil || !bytes.Equal(m.Snapshot(), good) {
		t.Fatalf("Load of an intact snapshot: %v, want no error and a state with the same snapshot", err)
	}
	for i := range good {
		if _, err := Load(good[:i]); !errors.Is(err, ErrSnapshot) {
			t.Errorf("cut to %d bytes: %v", i, err)
		}
		damaged := bytes.Clone(good)
		damaged[i] ^= 4
		if _, err := Load(damaged); err == nil {
			t.Errorf("byte %d is changed, and Load reports no error", i)
		}
		if _, err := Load(sealed(good[:i])); err == nil && i != len(good)-4 {
			t.Errorf("cut to %d bytes and sealed, and Load reports no error", i)
		}
	}
	if _, err := Load(append(good, 0)); !errors.Is(err, ErrSnapshot) {
		t.Errorf("Load with a byte after the checksum: %v, want ErrSnapshot", err)
	}
	if _, err := Load(sealed(append(good[:len(good)-4:len(good)-4], 0))); !errors.Is(err, ErrSnapshot) {
		t.Errorf("Load with a surplus byte before a valid checksum: %v, want ErrSnapshot", err)
	}
}

// stored returns bytes that release 0.18.0 wrote, in a version that is now only read.
func stored(t testing.TB, name string) []byte {
	data, err := os.ReadFile("testdata/" + name)
	if err != nil {
		t.Fatal(err)
	}
	return data
}

func TestStoredSnapshots(t *testing.T) {
	withTerms := sample(t)
	if err := withTerms.Apply(withTerms.Index()+1, withTerms.Term(), entryOf(grantWith(21, "x y", 0), grantWith(22, "s", 2), grantWith(23, "s", 2))); err != nil {
		t.Fatal(err)
	}
	for name, want := range map[string]*Machine{"snapshot3": sample(t), "snapshot4": withTerms} {
		got, err := Load(stored(t, name))
		if err != nil {
			t.Fatalf("%s: %v", name, err)
		}
		if !bytes.Equal(got.Snapshot(), want.Snapshot()) {
			t.Errorf("%s gives the state %q, want %q", name, got.Snapshot(), want.Snapshot())
		}
	}
}

func TestStoredEntry(t *testing.T) {
	got, want := sample(t), sample(t)
	err := errors.Join(
		got.Apply(got.Index()+1, got.Term(), stored(t, "entry3")),
		want.Apply(want.Index()+1, want.Term(), entryOf(grant(21, "e"), release(9, "a"))))
	if err != nil {
		t.Fatal(err)
	}
	if !bytes.Equal(got.Snapshot(), want.Snapshot()) {
		t.Errorf("the state is %q, want %q", got.Snapshot(), want.Snapshot())
	}
}

func TestSnapshotOfAnotherVersion(t *testing.T) {
	data := sample(t).Snapshot()
	data[7] = 1
	for _, data := range [][]byte{data, data[:8], sealed(data[:len(data)-4])} {
		_, err := Load(data)
		if !errors.Is(err, ErrVersion) || !strings.Contains(err.Error(), "snapshot of version 1, this program knows versions 3 to 5") {
			t.Errorf("Load of %d bytes of version 1: %v, want ErrVersion with that version and the known ones", len(data), err)
		}
	}
}

// What breaks an invariant is not loaded, however right its checksum is.
func TestSnapshotsThatCannotBe(t *testing.T) {
	for says, spoil := range map[string]func(m *Machine){
		"held by token 20, the last is 19": func(m *Machine) { m.counter = 19 },
		"held by token 0": func(m *Machine) {
			m.holds.pages.at(m.holds.exclusive["a"]).Held = Held{Key: "a", Token: 0, Lease: time.Second}
		},
		"began with token 21": func(m *Machine) { m.termCounter = 21 },
		"with a lease of 0s":  func(m *Machine) { m.holds.pages.at(m.holds.exclusive["a"]).Held = Held{Key: "a", Token: 9} },
		"with a lease of 999.999999ms": func(m *Machine) {
			m.holds.pages.at(m.holds.exclusive["a"]).Held = Held{Key: "a", Token: 9, Lease: time.Second - 1}
		},
		`key ""`: func(m *Machine) { m.holds.add(&Held{Key: "", Token: 9, Lease: time.Second}) },
		strings.Repeat("k", 129): func(m *Machine) {
			m.holds.add(&Held{Key: strings.Repeat("k", 129), Token: 9, Lease: time.Second})
		},
		"members are not in order": func(m *Machine) { m.members[0].Name = "n4" },
		"has the disk":             func(m *Machine) { m.members[0].ID = 12 },
		"no member":                func(m *Machine) { m.members[0].Name = "" },
		"member limit (16)": func(m *Machine) {
			for n := range byte(14) {
				m.members = append(m.members, Member{ID: 100 + uint64(n), Name: string('o' + n)})
			}
		},
	} {
		m := sample(t)
		spoil(m)
		if _, err := Load(m.Snapshot()); !errors.Is(err, ErrSnapshot) || !strings.Contains(err.Error(), says) {
			t.Errorf("%v, want %q", err, says)
		}
	}
	for says, data := range map[string][]byte{`key "a" after "b"`: renamed(t, 'b', 'a'), `key "b" to token 12, held by 9`: renamed(t, 'b', 'b')} {
		if _, err := Load(data); err == nil || !strings.Contains(err.Error(), says) {
			t.Errorf("%v, want %q", err, says)
		}
	}
}

// renamed is a snapshot whose first two keys have other names.
func renamed(t testing.TB, first, second byte) []byte {
	data := sample(t).Snapshot()
	a, b := bytes.Index(data, []byte("\x00\x01a")), bytes.Index(data, []byte("\x00\x01b"))
	data[a+2], data[b+2] = first, second
	return sealed(data[:len(data)-4])
}

// Counts that cannot be are found out before memory is taken for them.
func TestSnapshotCountsCostNothing(t *testing.T) {
	good := New().Snapshot()
	for _, at := range []int{48, 52} { // members, keys
		data := bytes.Clone(good[:len(good)-4])
		copy(data[at:], "\xff\xff\xff\xff")
		data = sealed(data)
		allocated := testing.AllocsPerRun(10, func() {
			if _, err := Load(data); !errors.Is(err, ErrSnapshot) {
				t.Errorf("Load with a huge count at byte %d: %v, want ErrSnapshot", at, err)
			}
		})
		if allocated > 40 {
			t.Errorf("count at %d: %v allocations", at, allocated)
		}
	}
}

// FuzzLoad looks whether what is loaded is a state: its own snapshot is the
// same, and entries can be applied to it.
func FuzzLoad(f *testing.F) {
	for _, data := range [][]byte{New().Snapshot(), sample(f).Snapshot(), renamed(f, 'b', 'a'), {}, []byte(snapshotMagic), stored(f, "snapshot3"), stored(f, "snapshot4")} {
		f.Add(data[:max(0, len(data)-4)])
	}
	f.Fuzz(func(t *testing.T, body []byte) {
		Load(body)
		data := sealed(body)
		m, err := Load(data)
		if err != nil {
			if !errors.Is(err, ErrSnapshot) && !errors.Is(err, ErrVersion) {
				t.Fatalf("an error of no class: %v", err)
			}
			return
		}
		again := m.Snapshot()
		if data[7] == SnapshotVersion && !bytes.Equal(again, data) {
			t.Fatalf("the snapshot of what was loaded is another one:\n%q\n%q", again, data)
		}
		if reloaded, err := Load(again); err != nil || reloaded.Hash() != m.Hash() {
			t.Fatalf("the snapshot of what was loaded gives another state: %v", err)
		}
		if m.index < 1<<64-1 && m.counter < 1<<64-1 {
			before := m.Len()
			err := m.Apply(m.index+1, m.term, entryOf(grant(m.counter+1, "a key of the test")))
			if _, _, held := m.Get([]byte("a key of the test")); err == nil && (!held || m.Len() != before+1) {
				t.Fatalf("%v, %d keys after %d", err, m.Len(), before)
			}
		}
	})
}

// FuzzApply looks whether an entry, whatever it is, is applied whole or not at
// all, and leaves a state that can be loaded.
func FuzzApply(f *testing.F) {
	for _, data := range [][]byte{
		entryOf(), entryOf(grant(21, "e"), release(9, "a"), grant(4, "a")), entryOf(grant(21, "e"), release(9, "e")),
		EncodeMember(nil, Header{}, Member{ID: 4, Name: "n4"}), EncodeRemoval(nil, Header{}, Member{ID: 10, Name: "n1"}), {}, {1}, {2},
	} {
		f.Add(data)
	}
	f.Fuzz(func(t *testing.T, data []byte) {
		m := sample(t)
		before := m.Snapshot()
		index, hash := m.Index(), m.Hash()
		err := m.Apply(index+1, 1, data)
		if err != nil {
			if m.Hash() != hash {
				t.Fatalf("the state changed: %v", err)
			}
			switch {
			case errors.Is(err, ErrMisfit) && m.Index() == index+1:
				m.index = index
			case !errors.Is(err, ErrVersion) || m.Index() != index:
				t.Fatalf("at index %d after %d: %v", m.Index(), index, err)
			}
			if !bytes.Equal(m.Snapshot(), before) {
				t.Fatalf("more than the index changed: %v", err)
			}
		}
		loaded, err := Load(m.Snapshot())
		if err != nil {
			t.Fatal(err)
		}
		if loaded.Hash() != m.Hash() {
			t.Fatal("the hash went astray")
		}
	})
}
