package conform

import (
	"encoding/json"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	"ticketing.example/internal/test/need"
)

// buildAllDrivers returns the command line of each official client's driver, by name. It writes nothing into the
// checkout, where clients/check.sh may be at work.
func buildAllDrivers(t *testing.T) map[string][]string {
	for _, tool := range []string{"python3", "npm", "mvn", "javac"} {
		need.Tool(t, tool)
	}
	clients, err := filepath.Abs("../../../clients")
	if err != nil {
		t.Fatal(err)
	}
	dir := t.TempDir()
	inParallel := func(onError func(format string, args ...any), scripts ...string) {
		outs, errs := make([][]byte, len(scripts)), make([]error, len(scripts))
		var wg sync.WaitGroup
		for i, script := range scripts {
			cmd := exec.Command("sh", "-ec", script)
			cmd.Dir, cmd.Env = dir, append(os.Environ(), "CLIENTS="+clients, "MAVEN_OPTS=-XX:TieredStopAtLevel=1 "+os.Getenv("MAVEN_OPTS"))
			wg.Go(func() { outs[i], errs[i] = cmd.CombinedOutput() })
		}
		wg.Wait()
		for i, err := range errs {
			if err != nil {
				onError("%s: %v\n%s", scripts[i], err, outs[i])
			}
		}
	}
	inParallel(func(format string, args ...any) { need.Missing(t, "cannot install the tools: "+format, args...) },
		`cp "$CLIENTS"/typescript/package*.json . && npm ci --prefer-offline --ignore-scripts --no-audit --no-fund`,
		`mkdir -p java/client && cp "$CLIENTS/java/pom.xml" java && cp "$CLIENTS/java/client/pom.xml" java/client
		mvn --batch-mode --quiet --file java/client dependency:build-classpath`)
	inParallel(t.Fatalf,
		`cp -r "$CLIENTS/typescript/src" "$CLIENTS/typescript/tsconfig.json" . && mkdir tests && cp "$CLIENTS/typescript/tests/driver.ts" tests
		node_modules/.bin/tsc --noCheck`,
		`src=$CLIENTS/java/client/src
		javac -J-XX:TieredStopAtLevel=1 -encoding UTF-8 -d classes -cp "$(cat java/client/target/classpath)" \
			-sourcepath "$src/main/java:$src/test/java" "$src/test/java/example/ticketing/Driver.java"`)
	jars, err := os.ReadFile(dir + "/java/client/target/classpath")
	if err != nil {
		t.Fatal(err)
	}
	python := clients + "/python"
	return map[string][]string{
		"Go": {GoDriver(t)}, "asyncio": pythonDriver(python, "asyncio"), "threads": pythonDriver(python, "threads"),
		"TypeScript": {"node", dir + "/build/tests/driver.js"},
		// A JVM that cannot lock its file of performance counters warns on stdout, where the kit reads reports.
		"Java": {"java", "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-XX:-UsePerfData", "-cp", dir + "/classes:" + string(jars), "example.ticketing.Driver"},
	}
}

// buildFaultyGoDriver builds the Go driver with one text replaced in a file of the client.
func buildFaultyGoDriver(t *testing.T, file, right, wrong string) string {
	path, err := filepath.Abs("../../../client/" + file)
	if err != nil {
		t.Fatal(err)
	}
	source, err := os.ReadFile(path)
	if err != nil || strings.Count(string(source), right) != 1 {
		t.Fatalf("want %q once in %s (%v)", right, file, err)
	}
	faulty, overlay := filepath.Join(t.TempDir(), file), filepath.Join(t.TempDir(), "overlay.json")
	replacements, _ := json.Marshal(map[string]any{"Replace": map[string]string{path: faulty}}) // strings cannot fail
	for name, text := range map[string]string{faulty: strings.Replace(string(source), right, wrong, 1), overlay: string(replacements)} {
		if err := os.WriteFile(name, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	return GoDriver(t, "-overlay="+overlay)
}

// pythonDriver returns the command of the driver for asyncio or threads. dir is a copy of clients/python.
func pythonDriver(dir, client string) []string {
	return []string{"env", "PYTHONPATH=" + dir + "/src", "python3", "-B", dir + "/tests/driver.py", client}
}
