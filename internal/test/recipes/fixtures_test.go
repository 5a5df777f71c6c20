package recipes

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"ticketing.example/internal/test/manual"
	"ticketing.example/internal/test/need"
)

// block is the first code block of a language in a section of a page.
type block struct{ page, section, language string }

// pageTests run the fixture of each client's page in a project of its own, with the language's test runner.
// Python's and TypeScript's also let the work of their recipes and examples fail. Java's is a test of that client.
var pageTests = map[string]struct {
	blocks       []block
	file         string // a harness in testdata; the blocks replace its EXAMPLE
	tool         string
	install, run string
	passed       string
}{
	"Go": {
		blocks:  []block{{"docs/guide/go.md", "Testing your program", "go"}},
		file:    "report_test.go",
		tool:    "go",
		install: `go mod init program.example && go mod edit -require=ticketing.example@v0.0.0 -replace=ticketing.example="$CLONE"`,
		run:     "go test -v -vet=off -trimpath -buildvcs=false", passed: "--- PASS: TestReport",
	},
	"TypeScript": {
		blocks: []block{
			{"clients/typescript/README.md", "A client that is created at import", "js"},
			{"clients/typescript/README.md", "Testing your program", "js"},
		},
		file: "report.test.mjs", tool: "npm",
		install: `npm install --prefix . --prefer-offline --ignore-scripts --no-audit --no-fund typescript@5.9.3`,
		run:     `cp -r "$CLONE/clients/typescript/src" . && ` + schedulers["node-cron"].build + ` && node --test --test-reporter=tap report.test.mjs`,
		passed:  "# pass 10\n",
	},
	"Python": {
		blocks: []block{
			{"clients/python/README.md", "Testing your program", "py"},
			{"docs/guide/leader-election.md", "APScheduler", "python"},
			{"docs/guide/recipes.md", "Several permits at once", "python"},
			{"docs/guide/recipes.md", "Traces", "python"},
		},
		file: "test_recipes.py", tool: "python3",
		run: `PYTHONPATH="$CLONE/clients/python/src" env/bin/python -B -m pytest test_recipes.py`, passed: " 11 passed",
	},
}

func TestFixtures(t *testing.T) {
	t.Parallel()
	clone, err := filepath.Abs("../../..")
	if err != nil {
		t.Fatal(err)
	}
	for name, p := range pageTests {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			need.Tool(t, p.tool)
			read := func(path string) string {
				text, err := os.ReadFile(path)
				if err != nil {
					t.Fatal(err)
				}
				return string(text)
			}
			example, dir := "\n", t.TempDir()
			if p.tool == "python3" {
				linkPython(t, dir)
			}
			for _, b := range p.blocks {
				_, section, _ := strings.Cut(read(filepath.Join(clone, b.page)), "## "+b.section+"\n")
				example += blocks(section, b.language)[0]
			}
			writeFile(t, filepath.Join(dir, p.file), strings.Replace(readTestdata(t, p.file), "EXAMPLE", example, 1))
			shell := func(script string) ([]byte, error) {
				cmd := exec.Command("sh", "-c", script)
				cmd.Dir, cmd.Env = dir, append(os.Environ(), "CLONE="+clone, "STATE_DIR=/of/a/real/server")
				return cmd.CombinedOutput()
			}
			if out, err := shell(p.install); err != nil {
				need.Missing(t, "cannot install the tools for %s: %v: %s", name, err, out)
			}
			if out, err := shell(p.run); err != nil || !strings.Contains(string(out), p.passed) {
				t.Errorf("%v\n%s", err, out)
			}
		})
	}
}

func TestConftestReplacesTheVariables(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	installForPython(t, dir)
	writeFile(t, dir+"/conftest.py", manual.Blocks(t, "../clients/python/README.md", "A client that is created at import", "py")[0])
	writeFile(t, dir+"/test_import.py", readTestdata(t, "test_import.py"))
	cmd := exec.Command(dir+"/env/bin/python", "-m", "pytest", "test_import.py")
	cmd.Dir, cmd.Env = dir, os.Environ()
	for _, name := range []string{"TICKETING_ADDR", "AUTH_SECRET", "AUTH_SECRET_FILE", "TICKETING_TLS_CA", "TICKETING_TLS_CERT", "TICKETING_TLS_KEY"} {
		cmd.Env = append(cmd.Env, name+"=of production")
	}
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Errorf("%v\n%s", err, out)
	}
}

// Maven runs the fixture of the Java client's page.
func TestJavaFixtureIsATestOfTheClient(t *testing.T) {
	page, err := os.ReadFile("../../../clients/java/README.md")
	if err != nil {
		t.Fatal(err)
	}
	const path = "clients/java/client/src/test/java/example/report/ReportTest.java"
	test, err := os.ReadFile("../../../" + path)
	if err != nil {
		t.Fatal(err)
	}
	_, section, _ := strings.Cut(string(page), "\n## Testing your program\n")
	if !strings.Contains(string(test), blocks(section, "java")[0]) {
		t.Errorf("the fixture of clients/java/README.md differs from %s", path)
	}
}

// The conformance kit runs the example that follows a renewed certificate.
func TestCertificateExampleIsInTheDriver(t *testing.T) {
	const path = "clients/typescript/tests/driver.ts"
	example := manual.Blocks(t, "../clients/typescript/README.md", "Settings from elsewhere", "js")[0]
	driver, err := os.ReadFile("../../../" + path)
	if err != nil || !strings.Contains(string(driver), strings.TrimPrefix(example, "const tls = ")) {
		t.Errorf("%s differs from the manual's example (%v):\n%s", path, err, example)
	}
}
