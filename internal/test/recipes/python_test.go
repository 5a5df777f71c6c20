package recipes

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"sync"
	"testing"

	"ticketing.example/internal/test/need"
)

const (
	pythonClient = "../../../clients/python/src"
	// pipInstall installs only what it is given: no dependency, and no build backend.
	// It compiles the packages, because with PYTHONDONTWRITEBYTECODE every process would do so again.
	pipInstall = "pip install --no-deps --only-binary=:all: --disable-pip-version-check"
)

// pythonEnv is one virtual environment for all tests, because making one is slow. TestMain removes it.
var pythonEnv string

var installPython = sync.OnceValue(func() (err error) {
	if pythonEnv, err = os.MkdirTemp("", "python-"); err != nil {
		return err
	}
	const locked = "testdata/requirements.txt"
	if _, err := os.Stat(locked); err != nil { // tells the go command that a cached result depends on the file
		return err
	}
	script := `python3 -m venv "$0" && "$0"/bin/` + pipInstall + ` -r ` + locked + ` && "$0"/bin/pip check`
	if out, err := exec.Command("sh", "-c", script, pythonEnv).CombinedOutput(); err != nil {
		return fmt.Errorf("cannot install the Python packages: %w: %s", err, out)
	}
	return nil
})

// linkPython makes dir/env that environment.
func linkPython(t *testing.T, dir string) {
	t.Helper()
	need.Tool(t, "python3")
	need.Require(t, installPython())
	if err := os.Symlink(pythonEnv, filepath.Join(dir, "env")); err != nil {
		t.Fatal(err)
	}
}

// installForPython gives dir that environment and the client.
func installForPython(t *testing.T, dir string) {
	t.Helper()
	if err := os.CopyFS(dir, os.DirFS(pythonClient)); err != nil {
		t.Fatal(err)
	}
	linkPython(t, dir)
}

// installApart installs one package outside that environment, and returns its directory.
func installApart(t *testing.T, requirement string) string {
	t.Helper()
	dir := t.TempDir()
	script := `"$0"/bin/` + pipInstall + ` --target "$1" "$2"`
	if out, err := exec.Command("sh", "-c", script, pythonEnv, dir, requirement).CombinedOutput(); err != nil {
		need.Missing(t, "cannot install %s: %v: %s", requirement, err, out)
	}
	return dir
}
