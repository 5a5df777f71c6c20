package recipes

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"ticketing.example/internal/test/manual"
	"ticketing.example/internal/test/need"
	"ticketing.example/internal/test/servertest"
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
		install: `npm install --prefix . --prefer-offline --ignore-scripts --no-audit --no-fund typescript@7.1.2`,
		run: `cp -r "$CLONE/clients/typescript/src" . && ` + schedulers["node-cron"].build + ` &&
			OVERRIDE=$TICKETING_ADDR node --test --test-reporter=tap report.test.mjs | grep -c "has loaded another address" &&
			node --test --test-reporter=tap report.test.mjs &&
			echo 'import "./report.test.mjs"; import "./app.mjs"; // loads while the set-up awaits its server' >early.mjs &&
			node early.mjs 2>&1 | grep -c "TypeError: TICKETING_ADDR is not set"`,
		passed: "# pass 12\n",
	},
	"Python": {
		blocks: []block{
			{"clients/python/README.md", "Testing your program", "py"},
			{"docs/guide/leader-election.md", "APScheduler", "python"},
			{"docs/guide/recipes.md", "Traces", "python"},
		},
		file: "test_recipes.py", tool: "python3",
		run: `PYTHONPATH="$CLONE/clients/python/src" env/bin/python -B -m pytest test_recipes.py`, passed: " 9 passed",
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
			other := startBystander(t)
			shell := func(script string) ([]byte, error) {
				cmd := exec.Command("sh", "-c", script)
				cmd.Dir, cmd.Env = dir, append(os.Environ(), "CLONE="+clone, "STATE_DIR=/of/a/real/server")
				cmd.Env = append(cmd.Env, "TICKETING_ADDR="+other.Client, "ADMIN_ADDR="+other.Admin)
				return cmd.CombinedOutput()
			}
			if out, err := shell(p.install); err != nil {
				need.Missing(t, "cannot install the tools for %s: %v: %s", name, err, out)
			}
			out, err := shell(p.run)
			wantSuccess(t, "the run of "+p.file, out, err, p.passed)
		})
	}
}

// startBystander starts a server that stands for a developer's real one, and has one key.
// The test fails if that is not its only key in the end.
func startBystander(t *testing.T) *servertest.Server {
	s := servertest.Start(t, "MAX_HOLD=24h")
	servertest.Run(t, 0, "lock", "of-production", "--keep=1h", "--addr="+s.Client, "--", "true")
	t.Cleanup(func() {
		out, err := exec.Command("ticketing", "keys", "--admin-addr="+s.Admin).CombinedOutput()
		if err != nil || !strings.Contains(string(out), "held keys: 1\n") || !strings.Contains(string(out), "of-production") {
			t.Errorf("the tests have reached another server: %v\n%s", err, out)
		}
	})
	return s
}

// The README's conftest.py serves a whole suite, although the variables and a .env file name another server.
func TestSuiteWithAClientCreatedAtImport(t *testing.T) {
	t.Parallel()
	const page = "../clients/python/README.md"
	const pytest = "env/bin/python -m pytest test_import.py test_export.py"
	const asModule = `mv conftest.py lock_server.py && echo "from lock_server import free_keys" | tee conftest.py >settings.py && `
	const loadsDotenv = "import dotenv\ndotenv.load_dotenv(override=True)\n"
	export := manual.Blocks(t, "guide/frameworks.md", "FastAPI", "python")[1] + section(t, "frameworks.md", "Streaming with FastAPI", "python")
	for name, c := range map[string]struct{ prelude, run, want string }{
		"conftest": {loadsDotenv, pytest, " 12 passed"},
		// Like pytest-django, -p imports the settings and the application before conftest.py.
		"settings":              {loadsDotenv, asModule + "echo 'import app' >>settings.py && " + pytest + " -p settings", " 12 passed"},
		"workers that are left": {"", "! env/bin/python -m pytest test_workers.py", "workers that still take keys"},
		"an early import":       {"", "! env -u AUTH_SECRET -u AUTH_SECRET_FILE -u TICKETING_TLS_CA -u TICKETING_TLS_CERT -u TICKETING_TLS_KEY " + pytest + " -p app", "imported too early"},
		"another loader":        {"import os, dotenv\nos.environ.update(dotenv.dotenv_values())\n", "! " + pytest, " 12 errors"},
	} {
		t.Run(name, func(t *testing.T) {
			dir, other := t.TempDir(), startBystander(t)
			installForPython(t, dir)
			writeFile(t, dir+"/conftest.py", manual.Blocks(t, page, "A client that is created at import", "py")[0])
			writeFile(t, dir+"/app.py", c.prelude+"import ticketing\nlocks = ticketing.Client.from_env()\n")
			writeFile(t, dir+"/.env", "TICKETING_ADDR="+other.Client+"\n")
			writeFile(t, dir+"/web.py", readTestdata(t, "web.py"))
			writeHarness(t, dir, "test_import.py", manual.Blocks(t, page, "Testing your program", "py")[0])
			writeHarness(t, dir, "test_export.py", export)
			writeFile(t, dir+"/test_workers.py", readTestdata(t, "test_workers.py"))
			cmd := exec.Command("sh", "-c", c.run)
			cmd.Dir, cmd.Env = dir, append(os.Environ(), "TICKETING_ADDR="+other.Client, "ADMIN_ADDR="+other.Admin)
			for _, variable := range []string{"AUTH_SECRET", "AUTH_SECRET_FILE", "TICKETING_TLS_CA", "TICKETING_TLS_CERT", "TICKETING_TLS_KEY", "ADMIN_TOKEN_FILE"} {
				cmd.Env = append(cmd.Env, variable+"=of production")
			}
			out, err := cmd.CombinedOutput()
			wantSuccess(t, c.run, out, err, c.want)
		})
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
