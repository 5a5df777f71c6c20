package compat

import (
	"archive/zip"
	"bytes"
	"errors"
	"go/token"
	"go/types"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"golang.org/x/exp/apidiff"
	"golang.org/x/tools/go/gcexportdata"
	"golang.org/x/tools/go/packages"

	"ticketing.example/internal/test/need"
)

// goBaseline has the export data of each package. Its comment is the module path.
const goBaseline = "testdata/go.zip"

// publicPackages are the Go packages that the manual shows.
var publicPackages = []string{"./client", "./client/scripted"}

func TestSurfaceOfGo(t *testing.T) {
	need.Slow(t)
	today := loadModule(t)
	if recording() {
		writeModule(t, today)
	}
	released := readModule(t)
	if released.Path != today.Path {
		t.Fatalf("the module path was %s; after make module, run make baseline", released.Path)
	}
	for _, change := range apidiff.ModuleChanges(released, today).Changes {
		if !change.Compatible {
			t.Errorf("incompatible with the release: %s\n%s", change.Message, ifDeliberate)
		}
	}
}

func loadModule(t *testing.T) *apidiff.Module {
	const root = "../../.."
	loaded, err := packages.Load(&packages.Config{Dir: root, Mode: packages.NeedName | packages.NeedTypes | packages.NeedModule | packages.NeedFiles}, publicPackages...)
	if err != nil || packages.PrintErrors(loaded) > 0 {
		t.Fatalf("loading the module: %v", err)
	}
	module := &apidiff.Module{Path: loaded[0].Module.Path}
	for _, p := range loaded {
		module.Packages = append(module.Packages, p.Types)
		// Reading the directory makes go test drop its cached result when a file in it changes.
		if _, err := os.ReadDir(filepath.Join(root, strings.TrimPrefix(p.PkgPath, module.Path))); err != nil {
			t.Fatal(err)
		}
	}
	return module
}

func readModule(t *testing.T) *apidiff.Module {
	archive, err := zip.OpenReader(goBaseline)
	if err != nil || len(archive.File) == 0 {
		t.Fatalf("%s is empty or unreadable: %v", goBaseline, err)
	}
	defer archive.Close()
	module, imports := &apidiff.Module{Path: archive.Comment}, map[string]*types.Package{}
	for _, file := range archive.File {
		data, err := file.Open()
		if err != nil {
			t.Fatal(err)
		}
		p, err := gcexportdata.Read(data, token.NewFileSet(), imports, file.Name)
		if err != nil {
			t.Fatal(err)
		}
		module.Packages = append(module.Packages, p)
	}
	return module
}

func writeModule(t *testing.T, module *apidiff.Module) {
	var data bytes.Buffer
	archive := zip.NewWriter(&data)
	for _, p := range module.Packages {
		file, err := archive.Create(p.Path())
		if err == nil {
			err = gcexportdata.Write(file, token.NewFileSet(), p) // an empty file set leaves source positions out
		}
		if err != nil {
			t.Fatal(err)
		}
	}
	if err := errors.Join(archive.SetComment(module.Path), archive.Close(), os.WriteFile(goBaseline, data.Bytes(), 0o644)); err != nil {
		t.Fatal(err)
	}
}
