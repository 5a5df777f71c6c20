package node

import (
	"log/slog"
	"os"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"ticketing.example/internal/test/servertest"
)

func TestHistoryLogHasWholeLinesAfterAFullDisk(t *testing.T) {
	if !servertest.Isolate(t) {
		return
	}
	dir, said := t.TempDir(), &servertest.Log{}
	if err := unix.Mount("tmpfs", dir, "tmpfs", 0, "size=4k"); err != nil {
		t.Fatal(err)
	}
	defer unix.Unmount(dir, unix.MNT_DETACH)
	file := &appendFile{path: dir + "/history", log: slog.New(slog.NewTextHandler(said, nil)), torn: true}
	os.WriteFile(file.path, []byte("cut by a crash"), 0o600)
	tooLong := strings.Repeat("x", os.Getpagesize()) + "\n"
	for _, lines := range []string{"first\n" + tooLong, tooLong, "last\n"} {
		file.Write([]byte(lines))
	}
	got, _ := os.ReadFile(file.path)
	if want := "cut by a crash\nfirst\nlast\n"; string(got) != want {
		t.Errorf("the history log contains %.100q, want %q", got, want)
	}
	if log := said.String(); strings.Count(log, "no space left") != 1 || !strings.Contains(log, "written again") {
		t.Error(log)
	}
}
