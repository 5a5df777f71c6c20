package servertest

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"testing"

	"ticketing.example/internal/test/need"
)

// Releases are the commits of the released versions.
var Releases = map[string]string{
	"0.1.0": "3d719dd", "0.2.0": "a4bcbb9", "0.3.0": "2b963cf", "0.4.0": "96eb693",
	"0.5.0": "15a41184", "0.6.0": "f1a12b96", "0.7.0": "d25deac9", "0.8.0": "fa29f3a8", "0.9.0": "e61b8b1b",
	"0.10.0": "037fdb5d", "0.11.0": "fdeea51a", "0.12.0": "32206553", "0.13.0": "9024a66c", "0.14.0": "f6af5e8a",
	"0.15.0": "82fba94d",
	"0.16.0": "5fc972db",
	"0.17.0": "a540b7d4",
	"0.18.0": "95f1654d",
}

// ReleasedProgram returns the program of one of the Releases. It builds it from the git history, once per clone.
func ReleasedProgram(t testing.TB, version string) string {
	t.Helper()
	root, err := moduleRoot()
	if err != nil {
		t.Fatal(err)
	}
	commit := Releases[version]
	if exec.Command(need.Tool(t, "git"), "-C", root, "cat-file", "-e", commit+"^{commit}").Run() != nil {
		need.Missing(t, "release %s (%s) is not in this clone: git fetch --unshallow", version, commit)
	}
	path := filepath.Join(root, "bin", "test", "ticketing-"+commit)
	if err := buildCommit(root, commit, path, t.TempDir()); err != nil {
		t.Fatalf("building release %s: %v", version, err)
	}
	return path
}

func buildCommit(root, commit, path, scratch string) error {
	if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
		return err
	}
	unlock, err := lock(path + ".lock")
	if err != nil {
		return err
	}
	defer unlock()
	if _, err := os.Stat(path); err == nil {
		return nil
	}
	archive := filepath.Join(scratch, "source.tar")
	for _, step := range [][]string{
		{"git", "-C", root, "archive", "-o", archive, commit},
		{"tar", "-C", scratch, "-xf", archive},
		{"go", "-C", scratch, "build", "-trimpath", "-buildvcs=false", "-o", path + ".new", "./cmd/ticketing"},
	} {
		cmd := exec.Command(step[0], step[1:]...)
		cmd.Env = append(os.Environ(), "CGO_ENABLED=0")
		if out, err := cmd.CombinedOutput(); err != nil {
			return fmt.Errorf("%v: %w\n%s", step, err, out)
		}
	}
	return os.Rename(path+".new", path)
}
