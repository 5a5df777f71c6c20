package certs

import (
	"encoding/binary"
	"os"
	"path/filepath"
	"testing"
	"time"
	"unicode/utf16"
)

// editors change a text file as programs on Windows do when they save it.
var editors = map[string]func(text []byte) []byte{
	"unchanged":       func(text []byte) []byte { return text },
	"byte order mark": func(text []byte) []byte { return append([]byte("\ufeff"), text...) },
	"UTF-16": func(text []byte) (saved []byte) {
		for _, unit := range utf16.Encode([]rune("\ufeff" + string(text))) {
			saved = binary.LittleEndian.AppendUint16(saved, unit)
		}
		return saved
	},
}

func TestUpdateReadsWhatTheServerReads(t *testing.T) {
	wanted := []Certificate{{file: "n1", name: "n1", issuer: nodesCA, hosts: []string{"127.0.0.1"}}}
	for name, save := range editors {
		t.Run(name, func(t *testing.T) {
			dir := t.TempDir()
			if _, _, err := Update(dir, wanted, time.Hour, false); err != nil {
				t.Fatal(err)
			}
			for _, file := range []string{"n1.crt", nodesCA + ".crt", nodesCA + ".key"} {
				path := filepath.Join(dir, file)
				text, err := os.ReadFile(path)
				if err != nil {
					t.Fatal(err)
				}
				if err := os.WriteFile(path, save(text), 0o600); err != nil {
					t.Fatal(err)
				}
			}
			for _, renew := range []bool{false, true} {
				if _, _, err := Update(dir, wanted, time.Hour, renew); err != nil {
					t.Errorf("Update with renew=%t fails with %v, want success", renew, err)
				}
			}
		})
	}
}

func TestHasExpired(t *testing.T) {
	for age, want := range map[time.Duration]bool{0: false, 2 * time.Hour: true} {
		ca, err := NewCA("ca", time.Now().Add(-age), time.Hour)
		if err != nil {
			t.Fatal(err)
		}
		text, _, err := EncodePEM(&ca.Certificate)
		if err != nil {
			t.Fatal(err)
		}
		for name, save := range editors {
			if got := HasExpired(save(text)); got != want {
				t.Errorf("%s, issued %v ago for an hour: HasExpired is %t, want %t", name, age, got, want)
			}
		}
	}
}
