package servertest

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"testing"

	"ticketing.example/internal/test/need"
)

// LastRelease is the release that this version works beside.
const LastRelease = "0.21.0"

// releases are the commits of the programs that tests run. The early ones write the directories of cluster prepare that
// must still open. Their certificates expire, so an archive cannot replace them. 0.19.0 has no slots, and its
// cluster apply bootstraps without --init. 0.20.0 has another format of the page of holds.
var releases = map[string]string{
	LastRelease: "a58b1645", "0.20.0": "42c2f71b", "0.19.0": "a4dbbb03",
	"0.4.0": "96eb693", "0.5.0": "15a41184", "0.6.0": "f1a12b96",
}

// ReleasedProgram returns the program of one of the releases. It builds it from the git history, once per clone.
func ReleasedProgram(t testing.TB, version string) string {
	t.Helper()
	root, commit := findRelease(t, version)
	path := filepath.Join(root, "bin", "test", "ticketing-"+commit)
	if err := buildCommit(root, commit, path, t.TempDir()); err != nil {
		t.Fatalf("building release %s: %v", version, err)
	}
	return path
}

// ReleasedSource returns a temporary copy of a directory, such as clients/python, as one of the releases has it.
func ReleasedSource(t testing.TB, version, dir string) string {
	t.Helper()
	root, commit := findRelease(t, version)
	scratch := t.TempDir()
	if err := extract(root, commit+":"+dir, scratch); err != nil {
		t.Fatalf("extracting %s of release %s: %v", dir, version, err)
	}
	return scratch
}

// findRelease returns the root of this clone, and a release's commit in it.
func findRelease(t testing.TB, version string) (root, commit string) {
	t.Helper()
	root, err := moduleRoot()
	if err != nil {
		t.Fatal(err)
	}
	commit = releases[version]
	if exec.Command(need.Tool(t, "git"), "-C", root, "cat-file", "-e", commit+"^{commit}").Run() != nil {
		need.Missing(t, "release %s (%s) is not in this clone: git fetch --unshallow", version, commit)
	}
	return root, commit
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
	if err := extract(root, commit, scratch); err != nil {
		return err
	}
	if err := runBuildStep("go", "-C", scratch, "build", "-trimpath", "-buildvcs=false", "-o", path+".new", "./cmd/ticketing"); err != nil {
		return err
	}
	return os.Rename(path+".new", path)
}

// extract writes the files of a git tree to dir.
func extract(root, tree, dir string) error {
	archive := filepath.Join(dir, "source.tar")
	if err := runBuildStep("git", "-C", root, "archive", "-o", archive, tree); err != nil {
		return err
	}
	return runBuildStep("tar", "-C", dir, "-xf", archive)
}

func runBuildStep(argv ...string) error {
	cmd := exec.Command(argv[0], argv[1:]...)
	cmd.Env = append(os.Environ(), "CGO_ENABLED=0")
	if out, err := cmd.CombinedOutput(); err != nil {
		return fmt.Errorf("%v: %w\n%s", argv, err, out)
	}
	return nil
}
