package chaos

import (
	"errors"
	"os"
	"path/filepath"
	"syscall"
	"testing"

	"ticketing.example/internal/test/need"
)

// disks runs a test on each kind of disk that can be filled.
func disks(t *testing.T, test func(t *testing.T, n *node)) {
	for _, kind := range []diskKind{memory, image} {
		n := newNode(t.TempDir(), 1, kind)
		if kind == image && bestDisk(n.dir) != image {
			t.Log("no disk can be made of a file here")
			continue
		}
		if err := n.prepare(); err != nil {
			t.Fatal(err)
		}
		test(t, n)
		if err := syscall.Unmount(n.Data, 0); err != nil {
			t.Error(err)
		}
	}
}

func TestFullDisk(t *testing.T) {
	if !apart(t) {
		return
	}
	disks(t, func(t *testing.T, n *node) {
		write := func() error { return os.WriteFile(filepath.Join(n.Data, "x"), make([]byte, 8192), 0o600) }
		if err := write(); err != nil {
			t.Fatal(err)
		}
		os.Remove(filepath.Join(n.Data, "x"))
		end, err := n.fill()
		if err != nil {
			t.Fatal(err)
		}
		if err := write(); !errors.Is(err, syscall.ENOSPC) {
			t.Errorf("writing to the full disk: %v", err)
		}
		if err := end(); err != nil {
			t.Fatal(err)
		}
		if err := write(); err != nil {
			t.Errorf("with room again: %v", err)
		}
		if err := n.wipe(); err != nil {
			t.Fatal(err)
		}
		if left, err := os.ReadDir(n.Data); err != nil || len(left) > 0 {
			t.Errorf("wiped, it has %v, %v", left, err)
		}
	})
}

// A disk that fails keeps what was synced, and nothing else.
func TestPowerCut(t *testing.T) {
	if !apart(t) {
		return
	}
	n := newNode(t.TempDir(), 1, image)
	if bestDisk(n.dir) != image {
		need.Missing(t, "no disk can be made of a file here")
	}
	if err := n.prepare(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { syscall.Unmount(n.Data, 0) })
	path := filepath.Join(n.Data, "log")
	f, err := os.Create(path)
	if err != nil {
		t.Fatal(err)
	}
	write := func(text string) error {
		_, err := f.WriteString(text)
		return err
	}
	if err := errors.Join(write("synced"), f.Sync()); err != nil {
		t.Fatal(err)
	}
	if err := write(" and not synced"); err != nil {
		t.Fatal(err)
	}
	if err := n.cutPower(); err != nil {
		t.Fatal(err)
	}
	if err := errors.Join(write("x"), f.Sync()); !errors.Is(err, syscall.EIO) {
		t.Errorf("writing to the failed disk: %v", err)
	}
	f.Close()
	if err := n.repair(); err != nil {
		t.Fatal(err)
	}
	if got, err := os.ReadFile(path); err != nil || string(got) != "synced" {
		t.Errorf("kept is %q, %v", got, err)
	}
}

func TestPowerCutDoesNotFillADiskAgain(t *testing.T) {
	if !apart(t) {
		return
	}
	disks(t, func(t *testing.T, n *node) {
		if n.disk != image {
			return
		}
		empty, err := n.fill()
		if err == nil {
			err = errors.Join(empty(), n.cutPower(), n.repair(), os.WriteFile(filepath.Join(n.Data, "x"), make([]byte, 1<<20), 0o600))
		}
		if err != nil {
			t.Error(err)
		}
	})
}
