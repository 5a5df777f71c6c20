package rules

import (
	"go/version"
	"os"
	"path/filepath"
	"regexp"
	"testing"

	"golang.org/x/mod/modfile"
)

// All our modules ask for the same Go. If one asked for a newer one, the go command would build its tests, and what
// they build, with another Go than the release. The module release may ask for any patch release that make dist requires.
func TestModulesAskForOneGo(t *testing.T) {
	script, err := os.ReadFile(filepath.Join(root, "release/dist.sh"))
	if err != nil {
		t.Fatal(err)
	}
	patched := string(regexp.MustCompile(`(?m)^patched=(.*)$`).FindSubmatch(script)[1])
	versions := map[string]string{}
	for _, dir := range []string{".", "release", "release/lint", "perf/compare"} {
		path := filepath.Join(root, dir, "go.mod")
		data, err := os.ReadFile(path)
		if err != nil {
			t.Fatal(err)
		}
		file, err := modfile.ParseLax(path, data, nil)
		if err != nil {
			t.Fatal(err)
		}
		versions[dir] = file.Go.Version
		suitsDist := dir == "release" && version.Compare("go"+file.Go.Version, patched) <= 0
		if file.Go.Version != versions["."] && !suitsDist {
			t.Errorf("%s: go %s, but the server's module has go %s", path, file.Go.Version, versions["."])
		}
		if file.Toolchain != nil {
			t.Errorf("%s: a toolchain line", path)
		}
	}
}

// go install PACKAGE@VERSION refuses a module that replaces or excludes another.
func TestModuleInstallsByName(t *testing.T) {
	text, err := os.ReadFile(filepath.Join(root, "go.mod"))
	if err != nil {
		t.Fatal(err)
	}
	file, err := modfile.Parse("go.mod", text, nil)
	if err != nil {
		t.Fatal(err)
	}
	if len(file.Replace)+len(file.Exclude) > 0 {
		t.Error("go.mod must have no replace or exclude directive: go install by name refuses them")
	}
}
