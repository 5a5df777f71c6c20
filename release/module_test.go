package release

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

// sourceCopy is a Git repository with a copy of the project's files, all of them staged.
type sourceCopy struct {
	t   *testing.T
	dir string
}

func copySource(t *testing.T) sourceCopy {
	t.Helper()
	c := sourceCopy{t, filepath.Join(t.TempDir(), "a clone")}
	output(t, exec.Command("sh", "-ec", `mkdir "$0"; git -C .. ls-files -z | tar -C .. --null -T - -cf - | tar -C "$0" -xf -`, c.dir))
	c.run("git init -q && git -c core.compression=0 add --force .")
	return c
}

func (c sourceCopy) command(script string) *exec.Cmd {
	cmd := exec.Command("sh", "-ec", script)
	cmd.Dir = c.dir
	return cmd
}

// run runs a script that must succeed, and returns its output.
func (c sourceCopy) run(script string) string {
	c.t.Helper()
	return output(c.t, c.command(script))
}

func (c sourceCopy) wantOutput(script, want string) {
	c.t.Helper()
	if got := c.run(script); got != want {
		c.t.Errorf("%s printed %q, want %q", script, got, want)
	}
}

func (c sourceCopy) wantFailure(script, message string) {
	c.t.Helper()
	out, err := c.command(script).CombinedOutput()
	if err == nil || !strings.Contains(string(out), message) {
		c.t.Errorf("%s: %v, want a failure with %q:\n%s", script, err, message, out)
	}
}

func (c sourceCopy) wantInFile(file, want string) {
	c.t.Helper()
	text, err := os.ReadFile(filepath.Join(c.dir, file))
	if err != nil {
		c.t.Fatal(err)
	}
	if !strings.Contains(string(text), want) {
		c.t.Errorf("%s lacks %q", file, want)
	}
}

// After each of several renames, the source is formatted, its imports resolve, and the manual has the new names.
func TestModuleRename(t *testing.T) {
	c := copySource(t)
	for _, want := range []struct{ module, repository, image, group string }{
		// The first owner sorts before all other imports from GitHub, and the second after them.
		{"github.com/0-Test/Lock.Server", "github.com/0-Test/Lock.Server", "ghcr.io/0-test/lock.server", "io.github.0-test"},
		{"github.com/zz9/locks/v2", "github.com/zz9/locks", "ghcr.io/zz9/locks", "io.github.zz9"},
	} {
		c.run("release/module.sh " + want.module)
		c.wantOutput("go list -m", want.module)
		c.wantOutput("gofmt -l .", "")
		c.run("go list -deps -test ./... && go -C perf/compare mod edit -print")
		c.wantOutput("git grep -l '^ *<!-- published:' -- '*.md' || true", "")
		c.wantInFile("README.md", "go install "+want.module+"/cmd/ticketing@latest")
		c.wantInFile("docs/operating/install.md", "(https://"+want.repository+"/releases)")
		c.wantInFile("docs/operating/install.md", "`docker pull "+want.image+"`")
		c.wantInFile("docs/guide/containers.md", "COPY --from="+want.image+":latest /ticketing ")
		c.wantInFile("clients/java/README.md", want.group+":ticketing-client")
		c.wantInFile("deploy/cluster/compose.yaml", "docker pull "+want.image+"\n#   docker tag "+want.image+" ticketing\n")
		c.wantOutput(`awk '$1 == "image:" { print $2 }' deploy/kubernetes/*.yaml | sort -u`, want.image+":latest")
	}
	c.wantOutput("git grep -ilF -e /0-test -e .0-test -- ':!release/*_test.go' || true", "")

	// Java's package and coordinate stay, and so does the changelog.
	c.wantOutput("git diff --name-only -- '*.java' '*.xml' '*.zip' CHANGELOG.md", "")

	// The same path again changes nothing.
	c.run(`git add . && release/module.sh "$(go list -m)"`)
	c.wantOutput("git diff --name-only", "")
}

// The old path may be the start of a dependency's path, as that of go-systemd is here.
func TestModuleRenameSparesLongerNames(t *testing.T) {
	c := copySource(t)
	c.run("release/module.sh github.com/coreos/go && release/module.sh locks.example/team/server")
	c.wantOutput("git diff --name-only -- '*go.sum'", "")
	c.run("go list -deps locks.example/team/server/cmd/ticketing")
}

func TestModuleRenameRefusesInvalidPaths(t *testing.T) {
	c := copySource(t)
	for path, message := range map[string]string{
		"":                       "must be a lowercase host name",
		"ticketing":              "must be a lowercase host name",
		"https://github.com/a/b": "must not start with https://",
		"GitHub.com/a/b":         "must be a lowercase host name",
		"github.com/a/b/":        "letters and digits",
		"github.com/a/b c":       "letters and digits",
		`github.com/a/b#&"`:      "letters and digits",
		"github.com/a/b-":        "letters and digits",
		"github.com/a":           "an owner and a repository",
		"github.com/a/b/c":       "an owner and a repository",
		"github.com/a/b.git":     "suffix .git",
		"github.com/a/b/v1":      "/v2 or a higher",
	} {
		c.wantFailure("make module MODULE='"+path+"'", message)
	}
	c.wantOutput("git diff --name-only", "")
}

// A program imports its copy of the client by the path that the module had when the copy was first made.
func TestGoClientKeepsItsPathAfterARename(t *testing.T) {
	c := copySource(t)
	before := c.run("go list -m")
	c.run("make go-client DIR=earlier && release/module.sh github.com/zz9/renamed")
	c.run("make go-client DIR=earlier && make go-client DIR=later")
	c.run("GOPROXY=off go -C earlier list -deps " + before + "/client")
	c.run("GOPROXY=off go -C later list -deps github.com/zz9/renamed/client")
	c.wantOutput("gofmt -l earlier later", "")
}
