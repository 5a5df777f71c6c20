package main

import (
	"os"
	"strings"
	"syscall"
	"testing"
	"time"

	"ticketing.example/internal/test/need"
	"ticketing.example/internal/test/servertest"
)

func benchOnce(t *testing.T, stdout *os.File, flags ...string) *servertest.Job {
	cmd := servertest.ClientCommand(nil, nil, append([]string{"bench", "--ops=1", "--warmup=0s"}, flags...)...)
	if stdout != nil {
		cmd.Stdout = stdout
	}
	return servertest.StartJob(t, cmd)
}

// The report would overwrite the JSON.
func TestBenchRefusesOneFileForBoth(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	exitsSaying(t, benchOnce(t, nil, "--json="+dir+"/result", "--report="+dir+"/./result"), exitSetting, "must be another file")
	exitsSaying(t, benchOnce(t, nil, "--json=/dev/null", "--report=/dev/null"), exitOK, "verified")
}

const benchDiskFull = "no space left on device; must be a file that can be written"

func TestBenchPrintsTheTableIfAFileFails(t *testing.T) {
	t.Parallel()
	exitsSaying(t, benchOnce(t, nil, "--json=/dev/full"), exitFailure, "no space left on device", "verified")
}

// smallDisk returns a directory on a file system of its own, with a size such as "4m".
func smallDisk(t *testing.T, size string) string {
	t.Helper()
	dir := t.TempDir()
	need.Require(t, syscall.Mount("tmpfs", dir, "tmpfs", 0, "size="+size))
	t.Cleanup(func() { _ = syscall.Unmount(dir, syscall.MNT_DETACH) })
	return dir
}

func TestBenchRefusesAFullDisk(t *testing.T) {
	need.Slow(t)
	t.Parallel()
	dir := smallDisk(t, "2m")
	exitsSaying(t, benchOnce(t, nil, "--json="+dir+"/fits.json", "--report="+dir+"/fits.html"), exitOK, "verified")
	_ = os.WriteFile(dir+"/filler", make([]byte, 2<<20), 0o644)
	exitsSaying(t, benchOnce(t, nil, "--report="+dir+"/new.html"), exitSetting, benchDiskFull)
	exitsSaying(t, rehearse(t, nil, "--addr="+servertest.FreeAddr(), "--json="+dir+"/new.json"), exitSetting, benchDiskFull)
}

// A new file keeps its room while the disk fills.
func TestBenchReservesRoom(t *testing.T) {
	need.Slow(t)
	t.Parallel()
	dir := smallDisk(t, "4m")
	file, err := os.Create(dir + "/report.html")
	if err != nil {
		t.Fatal(err)
	}
	defer file.Close()
	if err := reserveRoom(file); err != nil {
		t.Fatal(err)
	}
	_ = os.WriteFile(dir+"/filler", make([]byte, 4<<20), 0o644)
	if _, err := file.Write(make([]byte, 600_000)); err != nil {
		t.Errorf("writing a long report failed with %v, want it to fit", err)
	}
}

// A result replaces a longer file whole, and a run without a result leaves it alone.
func TestBenchOverAnOldFile(t *testing.T) {
	t.Parallel()
	path, old := t.TempDir()+"/result.json", strings.Repeat("old ", 10_000)
	content := func() string {
		text, err := os.ReadFile(path)
		if err != nil {
			t.Fatal(err)
		}
		return string(text)
	}
	writeFile(t, path, old)
	modified := time.Unix(1e9, 0)
	if err := os.Chtimes(path, modified, modified); err != nil {
		t.Fatal(err)
	}
	benchOnce(t, nil, "--json="+path, "--addr="+servertest.FreeAddr()).Exits(exitNoSession)
	if got := content(); got != old {
		t.Errorf("after a run without a result the file has %d bytes, want the %d old ones", len(got), len(old))
	}
	info, err := os.Stat(path)
	if err != nil {
		t.Fatal(err)
	}
	if got := info.ModTime(); !got.Equal(modified) {
		t.Errorf("after a run without a result the file's time is %v, want the old %v", got, modified)
	}
	benchOnce(t, nil, "--json="+path).Exits(exitOK)
	if got := content(); !strings.HasSuffix(got, "}\n") {
		t.Errorf("the file ends with %q, want the end of the JSON", got[max(len(got)-20, 0):])
	}
}
