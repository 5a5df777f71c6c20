package storage

import (
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"ticketing.example/internal/test/servertest"
)

// The marker excuses only the truncation that it announces.
func TestShortLogAfterAnInterruptedStart(t *testing.T) {
	for lost, want := range map[int64]error{0: nil, 8: errDamaged} {
		d := &Disk{dir: filled(t)}
		if err := d.withTail(func(end *tail) error { return errors.Join(d.beginReopen(end), end.Truncate(end.validEnd-lost)) }); err != nil {
			t.Fatal(err)
		}
		opened, k, err := Open(d.dir, slog.New(slog.DiscardHandler))
		if !errors.Is(err, want) {
			t.Fatalf("%d bytes lost: %v", lost, err)
		}
		if err == nil {
			opened.Close()
			if files, _ := os.ReadDir(d.dir); len(k.Entries) != 7 || len(files) != 2 {
				t.Errorf("%d entries, files %v", len(k.Entries), files)
			}
		}
	}
}

// Release 0.1.0 sets no marker, and a full disk has no room for one. Then only the operator can tell an interrupted
// start from lost records.
func TestShortLogWithoutAMarker(t *testing.T) {
	log := slog.New(slog.DiscardHandler)
	for lost, offered := range map[int64]bool{0: true, 8: false} {
		d := &Disk{dir: filled(t)}
		if err := d.withTail(func(end *tail) error { return end.Truncate(end.validEnd - lost) }); err != nil {
			t.Fatal(err)
		}
		_, _, err := Open(d.dir, log)
		if !errors.Is(err, errDamaged) || strings.Contains(err.Error(), "`truncate -s 32M`") != offered {
			t.Fatalf("%d bytes lost: %v", lost, err)
		}
		if !offered {
			continue
		}
		if strings.Contains(err.Error(), "full disk") {
			t.Errorf("a copy onto a full disk looks the same, and has lost records: %v", err)
		}
		if err := os.Truncate(only(t, d.dir+"/wal/*.wal"), 32<<20); err != nil {
			t.Fatal(err)
		}
		opened, k, err := Open(d.dir, log)
		if err != nil {
			t.Fatal(err)
		}
		opened.Close()
		if len(k.Entries) != 7 {
			t.Errorf("%d entries", len(k.Entries))
		}
	}
}

// A full XFS has no room for the marker, and does not give the segment its blocks back.
func TestPowerCutAfterAStartOnAFullDisk(t *testing.T) {
	v := newVolume(t, servertest.XFS)
	l := newTestLog(t, v.Dir)
	l.grow(5, block)
	must(t, l.Close())
	must(t, v.CutPower()) // or XFS would free the deleted spare segment later
	useAllSpace(t, v.Dir)
	must(t, v.Sync())
	if _, _, err := Open(l.dir, l.log); !errors.Is(err, syscall.ENOSPC) {
		t.Fatalf("the start on a full disk: %v", err)
	}
	must(t, v.CutPower())
	must(t, os.Truncate(filepath.Join(v.Dir, "ballast"), 0))
	l.reopen(l.last())
}
