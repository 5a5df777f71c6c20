package main

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"ticketing.example/internal/test/need"
)

// smallProject makes a repository without a remote. Its clients/check.sh is a mock, which runs a client's file "lint".
const smallProject = `
	unset $(git rev-parse --local-env-vars) # a hook or rebase --exec points these at the real repository
	commit() { git add -A && git -c user.name=test -c user.email=test@example.org commit -q --allow-empty -m change; }
	git init -q -b main
	mkdir -p .ci clients/python docs api/testdata slow
	cp "$SCRIPT" .ci/changed
	printf '#!/bin/sh\n. clients/$1/$2' >clients/check.sh && chmod +x clients/check.sh
	echo 'echo linted' >clients/python/lint
	printf 'module small\ngo 1.27' >go.mod
	printf 'package api\nimport _ "embed"\n//go:embed spec.json\nvar spec string' >api/api.go
	echo 'package slow; const page = "cron.md"' >slow/cron_test.go
	echo {} >api/spec.json
	commit; commit
	break_python() { echo 'exit 1' >clients/python/lint; }
`

func TestCheckOfChangedFiles(t *testing.T) {
	need.Tool(t, "git")
	script, err := filepath.Abs("../../../.ci/changed")
	if err != nil {
		t.Fatal(err)
	}
	if _, err := os.Stat(script); err != nil { // the go command then knows that the result depends on it
		t.Fatal(err)
	}
	const pythonFails = "FAILED: clients/python"
	for name, c := range map[string]struct {
		change, want, never string
		fails               bool
	}{
		"uncommitted":           {change: "break_python", want: pythonFails, fails: true},
		"the last commit":       {change: "break_python; commit", want: pythonFails, fails: true},
		"earlier on a branch":   {change: "git switch -qc b; break_python; commit; commit; touch x", want: pythonFails, fails: true},
		"not pushed":            {change: "git update-ref refs/remotes/up/main HEAD; break_python; commit; commit", want: pythonFails, fails: true},
		"before the branch":     {change: "break_python; commit; git switch -qc b; commit", want: "Checking"},
		"since BASE":            {change: "break_python; commit; commit; export BASE=HEAD~2", want: pythonFails, fails: true},
		"a wrong BASE":          {change: "export BASE=nowhere", want: "BASE is nowhere", fails: true},
		"a sound client":        {change: "touch 'clients/python/é x.py'", want: "make clients/python"},
		"a missing tool":        {change: "echo 'echo missing prerequisite: x' >clients/python/lint", want: "lack a tool"},
		"only Go":               {change: "echo >>api/api.go", want: "small/api", never: "linted"},
		"races":                 {change: "echo >>api/api.go; echo >>slow/cron_test.go", want: "make race PKG='./api ./slow'"},
		"no races without Go":   {change: "touch docs/cron.md", want: "Not tested", never: "make race"},
		"Go for another system": {change: "echo package api >api/api_windows.go", want: "make test-all"},
		"a client in recipes":   {change: "touch clients/python/x.py", want: "go test ./internal/test/recipes"},
		"the release workflow":  {change: "mkdir -p .github/workflows; touch .github/workflows/release.yml", want: "make dist"},
		"test data":             {change: "touch api/testdata/x.go", want: "small/api\t"},
		"a moved embedded file": {change: "git mv api/spec.json docs", want: "FAILED: go test", fails: true},
		"a slow package":        {change: "echo >>slow/cron_test.go", want: "TEST_ALL=1 go test ./slow", never: "small/slow"},
		"a page":                {change: "touch docs/cron.md", want: "docs/cron.md (cron_test.go)"},
		"any other file":        {change: "touch Makefile", want: "make test-all"},
		"no Git":                {change: "export GIT_DIR=missing", want: "Git cannot list them"},
	} {
		cmd := exec.Command("bash", "-ec", smallProject+c.change+"\n.ci/changed slow")
		cmd.Dir = t.TempDir()
		cmd.Env = append(os.Environ(), "SCRIPT="+script, "BASE=", "GIT_CONFIG_GLOBAL=/dev/null")
		cmd.Env = append(cmd.Env, "GIT_DIR=/dev/null") // stands for the repository of a hook, which must not be used
		out, err := cmd.CombinedOutput()
		if (err != nil) != c.fails || !strings.Contains(string(out), c.want) {
			t.Errorf("%s: %v, want failure: %v, and %q in:\n%s", name, err, c.fails, c.want, out)
		}
		if c.never != "" && strings.Contains(string(out), c.never) {
			t.Errorf("%s: %q in:\n%s", name, c.never, out)
		}
	}
}
