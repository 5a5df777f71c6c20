package cluster

import (
	"errors"
	"log/slog"
	"os"
	"strings"
	"testing"
)

// The marker excuses only the truncation that it announces.
func TestShortLogAfterAnInterruptedStart(t *testing.T) {
	for lost, want := range map[int64]error{0: nil, 8: errDamaged} {
		d := &disk{dir: filled(t)}
		if err := d.atTail(func(end *tail) error { return errors.Join(d.beginReopen(end), end.Truncate(end.end-lost)) }); err != nil {
			t.Fatal(err)
		}
		opened, k, err := openDisk(d.dir, slog.New(slog.DiscardHandler))
		if !errors.Is(err, want) {
			t.Fatalf("%d bytes lost: %v", lost, err)
		}
		if err == nil {
			opened.close()
			if files, _ := os.ReadDir(d.dir); len(k.entries) != 7 || len(files) != 2 {
				t.Errorf("%d entries, files %v", len(k.entries), files)
			}
		}
	}
}

// Release 0.1.0 sets no marker, so only the operator can tell its interrupted start from lost records.
func TestShortLogWithoutAMarker(t *testing.T) {
	log := slog.New(slog.DiscardHandler)
	for lost, offered := range map[int64]bool{0: true, 8: false} {
		d := &disk{dir: filled(t)}
		if err := d.atTail(func(end *tail) error { return end.Truncate(end.end - lost) }); err != nil {
			t.Fatal(err)
		}
		_, _, err := openDisk(d.dir, log)
		if !errors.Is(err, errDamaged) || strings.Contains(err.Error(), "`truncate -s 32M`") != offered {
			t.Fatalf("%d bytes lost: %v", lost, err)
		}
		if !offered {
			continue
		}
		if err := os.Truncate(only(t, d.dir+"/wal/*.wal"), 32<<20); err != nil {
			t.Fatal(err)
		}
		opened, k, err := openDisk(d.dir, log)
		if err != nil {
			t.Fatal(err)
		}
		opened.close()
		if len(k.entries) != 7 {
			t.Errorf("%d entries", len(k.entries))
		}
	}
}

func TestPanicDoesNotBlameTheData(t *testing.T) {
	for cause, blamed := range map[any]bool{"index out of range": false, raftPanic("tocommit is out of range"): true} {
		n := byHand(t)
		func() {
			defer n.stopOnPanic()
			panic(cause)
		}()
		if strings.Contains(n.err.Error(), "cluster remove") != blamed {
			t.Error(n.err)
		}
	}
}
