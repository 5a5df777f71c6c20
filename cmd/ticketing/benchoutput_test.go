package main

import (
	"os"
	"regexp"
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

// The new report needs more room than the old one has.
func TestBenchKeepsAnOldResultOnAFullDisk(t *testing.T) {
	need.Slow(t)
	t.Parallel()
	dir, old := smallDisk(t, "2m"), "the old report"
	path, modified := dir+"/report.html", time.Unix(1e9, 0)
	writeFile(t, path, old)
	need.Require(t, os.Chtimes(path, modified, modified))
	_ = os.WriteFile(dir+"/filler", make([]byte, 2<<20), 0o644)
	exitsSaying(t, benchOnce(t, nil, "--report="+path), exitFailure, "no space left on device", "verified")
	wantUnchanged(t, path, old, modified)

	need.Require(t, os.Remove(dir+"/filler"))
	need.Require(t, os.Symlink(path, dir+"/link"))
	benchOnce(t, nil, "--report="+dir+"/link").Exits(exitOK)
	got, err := os.ReadFile(path)
	need.Require(t, err)
	if !wholeReport.Match(got) {
		t.Errorf("with room, the file is %.40q...%q, want a whole report", got, got[max(len(got)-20, 0):])
	}
}

var wholeReport = regexp.MustCompile(`(?is)^<!doctype html>.*</html>\s*$`)

func wantUnchanged(t *testing.T, path, content string, modified time.Time) {
	t.Helper()
	got, err := os.ReadFile(path)
	need.Require(t, err)
	if string(got) != content {
		t.Errorf("the file has %d bytes, %.20q, want the %d old ones", len(got), got, len(content))
	}
	info, err := os.Stat(path)
	need.Require(t, err)
	if got := info.ModTime(); !got.Equal(modified) {
		t.Errorf("the file's time is %v, want the old %v", got, modified)
	}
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
	writeFile(t, path, old)
	modified := time.Unix(1e9, 0)
	if err := os.Chtimes(path, modified, modified); err != nil {
		t.Fatal(err)
	}
	benchOnce(t, nil, "--json="+path, "--addr="+servertest.FreeAddr()).Exits(exitNoSession)
	wantUnchanged(t, path, old, modified)
	benchOnce(t, nil, "--json="+path).Exits(exitOK)
	got, err := os.ReadFile(path)
	need.Require(t, err)
	if !strings.HasSuffix(string(got), "}\n") {
		t.Errorf("the file ends with %q, want the end of the JSON", got[max(len(got)-20, 0):])
	}
}
