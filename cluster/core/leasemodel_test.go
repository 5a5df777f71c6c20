package core

import (
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"ticketing.example/cluster/state"
)

// The model in the directory leasemodel is written by hand. These tests notice some ways in which the code leaves it behind.

func readText(t *testing.T, path string) string {
	text, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

func TestLeaseModelHasTheConstantsOfTheCode(t *testing.T) {
	model := readText(t, "leasemodel/model.py")
	for name, value := range map[string]time.Duration{
		"AGREE_WITHIN": state.AgreeWithin, "LEADERSHIP_VALID_FOR": leadershipValidFor, "EARLY_MARGIN": earlyMargin,
	} {
		if line := fmt.Sprintf("%s = Q(%d, 1000)", name, value.Milliseconds()); !strings.Contains(model, "\n"+line+"\n") {
			t.Errorf("leasemodel/model.py must have the line %q; then run make lease-model TABLE=1", line)
		}
	}
}

func TestLeaseModelCitesFunctionsThatExist(t *testing.T) {
	const root = "../.."
	citation := regexp.MustCompile(`([\w/]+\.go):(\w+)`)
	for _, source := range []string{"cluster/core/leasemodel/model.py", "docs/internals/lease-model.md"} {
		cited := citation.FindAllStringSubmatch(readText(t, filepath.Join(root, source)), -1)
		if len(cited) == 0 {
			t.Errorf("%s cites no function", source)
		}
		for _, c := range cited {
			file, err := parser.ParseFile(token.NewFileSet(), filepath.Join(root, c[1]), nil, parser.SkipObjectResolution)
			if err != nil {
				t.Errorf("%s cites %s: %v", source, c[0], err)
			} else if !declaresFunction(file, c[2]) {
				t.Errorf("%s cites %s, which is gone: check that the model still fits the code", source, c[0])
			}
		}
	}
}

func declaresFunction(file *ast.File, name string) bool {
	return slices.ContainsFunc(file.Decls, func(d ast.Decl) bool {
		function, ok := d.(*ast.FuncDecl)
		return ok && function.Name.Name == name
	})
}
