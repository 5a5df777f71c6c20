package release

import (
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

// Each client installs outside the checkout, from its file in dist and by the commands of its README.
// It then has the version of the release, and runs the first program of the README.
func TestClientsInstall(t *testing.T) {
	root, err := filepath.Abs("..")
	if err != nil {
		t.Fatal(err)
	}
	version := strings.TrimSpace(source(t, "", "release/VERSION"))
	server := exec.Command(program(t), "serve", "--listen-addr=127.0.0.1:0", "--admin-addr=", "--max-hold=1h")
	address := serve(t, server)["client"]
	global := t.TempDir() // has a tsc that cannot build the client, as a global one lacks its types
	if err := os.WriteFile(filepath.Join(global, "tsc"), []byte("#!/bin/sh\n[ \"$1\" = --version ]\n"), 0o755); err != nil {
		t.Fatal(err)
	}
	for _, c := range []struct {
		name, language, file string
		tools                []string
		artifact, install    string // $0 is the artifact
		run                  string // prints the version, then the program's output
	}{
		{"python", "python", "first.py", []string{"python3"},
			"*.whl", `python3 -m venv .venv && .venv/bin/pip install --no-index "$0"`,
			`.venv/bin/python -c 'import importlib.metadata as m; print(m.version("ticketing-client"))' && .venv/bin/python first.py`},
		{"typescript", "ts", "first.mjs", []string{"npm"},
			"*.tgz", `npm install "$0"`,
			`node -p 'require("./node_modules/ticketing-client/package.json").version' && node first.mjs`},
		{"java", "java", "Main.java", []string{"mvn", "javac"},
			"ticketing-client-*[0-9].jar", `cp "$0" . && jar -tf "$(echo "$0" | sed 's/-client-/-shedlock-/')" | grep -q TicketingLockProvider.class`,
			`jar=$(find . -name 'ticketing-client-*[0-9].jar') && echo "$jar" | sed 's/.*-//; s/.jar$//' && java -cp "$jar" Main.java`},
	} {
		readme := source(t, "", "clients/"+c.name+"/README.md")
		block := func(language string) string {
			_, rest, _ := strings.Cut(readme, "```"+language+"\n")
			text, _, _ := strings.Cut(rest, "```")
			return text
		}
		for from, install := range map[string]string{"dist": c.install, "README": block("sh")} {
			t.Run(c.name+" from "+from, func(t *testing.T) {
				needTools(t, c.tools...)
				project := filepath.Join(t.TempDir(), "project")
				shell := func(script string) string {
					cmd := exec.Command("sh", "-ec", script, built(t, c.artifact))
					cmd.Dir = project
					cmd.Env = append(os.Environ(), "REPOSITORY=file://"+root, "npm_config_audit=false",
						// pip fetches the build backend. Older versions apply the first variable to it, and newer ones the second.
						"PIP_CONSTRAINT="+root+"/clients/python/tools.txt", "PIP_BUILD_CONSTRAINT="+root+"/clients/python/tools.txt",
						"NODE_ENV=production", "npm_config_ignore_scripts=true", "PATH="+global+":"+os.Getenv("PATH"),
						"MAVEN_OPTS="+os.Getenv("MAVEN_OPTS")+" -Dmaven.repo.local="+project+"/maven") // not the user's
					return output(t, cmd)
				}
				if err := os.Mkdir(project, 0o755); err != nil {
					t.Fatal(err)
				}
				for file, text := range map[string]string{"package.json": "{}", c.file: strings.ReplaceAll(block(c.language), "127.0.0.1:5225", address)} {
					if err := os.WriteFile(filepath.Join(project, file), []byte(text), 0o644); err != nil {
						t.Fatal(err)
					}
				}
				shell(install)
				if out := shell(c.run); !strings.Contains("\n"+out, "\n"+version+"\n") || !strings.Contains(out, " token ") {
					t.Errorf("want version %s and a token:\n%s", version, out)
				}
			})
		}
	}
}

// An offline build installs the tools first, and packs the client later without the registry or npm's cache.
func TestTypeScriptPacksOffline(t *testing.T) {
	needTools(t, "npm")
	cmd := exec.Command("sh", "-ec", `git -C ../clients/typescript ls-files | tar -C ../clients/typescript -cT - | tar -xC "$0"
		cd "$0"
		npm ci --include=dev --ignore-scripts --no-audit
		npm_config_offline=true npm_config_cache="$0/empty-cache" npm pack
		tar -tzf ticketing-client-*.tgz`, t.TempDir())
	if out := output(t, cmd); !strings.Contains(out, "package/dist/index.js") {
		t.Errorf("want the compiled client:\n%s", out)
	}
}

// The archive takes the place of make in the steps of go.md. A test of package client runs those as they are.
func TestGoClientInstalls(t *testing.T) {
	page, project := source(t, "", "docs/guide/go.md"), t.TempDir()
	server := exec.Command(program(t), "serve", "--listen-addr=127.0.0.1:0", "--admin-addr=", "--max-hold=1h")
	first := strings.ReplaceAll(codeBlocks(t, page, "## A first program", "go")[0], "127.0.0.1:5225", serve(t, server)["client"])
	if err := os.WriteFile(filepath.Join(project, "main.go"), []byte(first), 0o644); err != nil {
		t.Fatal(err)
	}
	steps := regexp.MustCompile(`(?m)^make .*$`).ReplaceAllLiteralString(codeBlocks(t, page, "## A first program", "sh")[0], `tar -xzf "$0"`)
	cmd := exec.Command("sh", "-ec", steps+"go run .", built(t, "ticketing-client-go-*.tar.gz"))
	cmd.Dir, cmd.Env = project, append(os.Environ(), "GOPROXY=off")
	if out := output(t, cmd); !strings.Contains(out, " token ") {
		t.Errorf("want a token:\n%s", out)
	}
}

// The copy replaces only an earlier copy, so that a wrong DIR costs no source file.
func TestGoClientKeepsOtherFiles(t *testing.T) {
	own := filepath.Join(t.TempDir(), "main.go")
	if err := os.WriteFile(own, nil, 0o644); err != nil {
		t.Fatal(err)
	}
	out, err := exec.Command("./go-client.sh", filepath.Dir(own)).CombinedOutput()
	if err == nil {
		t.Errorf("go-client.sh succeeded in a directory with another file, want it to fail:\n%s", out)
	}
	if _, err := os.Stat(own); err != nil {
		t.Errorf("the other file is lost, want it kept: %v", err)
	}
	if want := "has other files"; !strings.Contains(string(out), want) {
		t.Errorf("go-client.sh printed %q, want it to contain %q", out, want)
	}
}

// A workspace of the caller's must not matter, and a run that fails must leave the earlier copy whole.
func TestGoClientReplacesAnEarlierCopy(t *testing.T) {
	output(t, exec.Command("sh", "-exc", `mkdir "$0/bin"; printf 'go 1.27.0\n' >"$0/go.work"
		./go-client.sh "$0/copy"
		touch "$0/copy/client/removed.go"
		ln -s /bin/false "$0/bin/go"
		if PATH=$0/bin:$PATH ./go-client.sh "$0/copy"; then exit 1; fi
		ls "$0/copy/client/removed.go" "$0/copy/client/client.go"
		GOWORK=$0/go.work GOFLAGS=-mod=vendor make -C .. go-client DIR="$0/copy"
		[ ! -e "$0/copy/client/removed.go" ]
		GOWORK=off go -C "$0/copy" build ./...`, t.TempDir()))
}

// With CDPATH or a symbolic link, a relative DIR can also name somebody else's directory.
func TestGoClientWithRelativePaths(t *testing.T) {
	output(t, exec.Command("sh", "-exc", `script=$PWD/go-client.sh; cd "$0"
		mkdir -p tmp other/copy
		touch other/copy/mine.go
		CDPATH=$0/other TMPDIR=tmp "$script" copy
		ln -s ../tmp other/link
		"$script" other/link/../copy
		ls other/copy/mine.go copy/client/client.go`, t.TempDir()))
}
