package release

import (
	"archive/zip"
	"html"
	"io/fs"
	"os"
	"os/exec"
	"path"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

// Each page that the program or a file of the archive cites is in the archive, and so is each file that a page links to.
func TestArchiveHasTheManual(t *testing.T) {
	files := archive(t, "linux_amd64")
	cited := regexp.MustCompile(`docs/(README|tutorial|(guide|operating|reference|internals)/[a-z0-9-]+)\.md`)
	if len(cited.FindAll(files["ticketing"], -1)) == 0 {
		t.Error("the program cites no page")
	}
	example := regexp.MustCompile("(?ms)^```.*?^```")
	link := regexp.MustCompile(`\]\(([^):#\s]+)[)#]`)
	for name, data := range files {
		for _, page := range cited.FindAll(data, -1) {
			if files[string(page)] == nil {
				t.Errorf("%s cites %s", name, page)
			}
		}
		if path.Ext(name) != ".md" {
			continue
		}
		for _, m := range link.FindAllSubmatch(example.ReplaceAll(data, nil), -1) {
			if files[path.Join(path.Dir(name), string(m[1]))] == nil {
				t.Errorf("%s links to %s", name, m[1])
			}
		}
	}
}

func site(t *testing.T) map[string][]byte {
	t.Helper()
	needTools(t, "mdbook", "python3", "npm", "mvn", "javac")
	return archive(t, "manual")
}

// The site has each page, and its links lead to its own files and headings.
func TestSiteLinks(t *testing.T) {
	files := site(t)
	for _, page := range strings.Fields(output(t, exec.Command("git", "-C", "..", "ls-files", "*.md"))) {
		if files[strings.TrimSuffix(page, ".md")+".html"] == nil {
			t.Errorf("the site lacks %s", page)
		}
	}
	link := regexp.MustCompile(`<\w+ [^>]*?\b(?:href|src)="([^":]+)"`)
	for name, data := range files {
		if path.Ext(name) != ".html" {
			continue
		}
		for _, m := range link.FindAllSubmatch(data, -1) {
			file, anchor, _ := strings.Cut(html.UnescapeString(string(m[1])), "#")
			file, _, _ = strings.Cut(file, "?")
			target := data
			if file != "" {
				target = files[path.Join(path.Dir(name), file)]
			}
			isHeading := anchor != "" && !strings.HasPrefix(name, "api/") // the tools check their own anchors
			if target == nil || isHeading && !strings.Contains(string(target), ` id="`+anchor+`"`) {
				t.Errorf("%s: %s leads nowhere", name, m[1])
			}
		}
	}
}

// release/manual/index.rst lists Python's names by hand. The other tools find the public names themselves.
func TestAPIReferences(t *testing.T) {
	files := site(t)
	python := string(files["api/python/index.html"])
	_, exported, _ := strings.Cut(source(t, "", "clients/python/src/ticketing/__init__.py"), "__all__")
	for _, m := range regexp.MustCompile(`"(\w+)"`).FindAllStringSubmatch(exported, -1) {
		if !strings.Contains(python, `id="ticketing.`+m[1]+`"`) {
			t.Errorf("Python's reference lacks %s", m[1])
		}
	}
	if !strings.Contains(python, `id="ticketing.Ticket.token"`) {
		t.Error("Python's reference lacks what a class inherits")
	}
	for page, isPublic := range map[string]bool{
		"typescript/classes/Client.html": true, "typescript/classes/Core.html": false,
		"java/example/ticketing/TicketingClient.html": true, "java/example/ticketing/Engine.html": false,
		"java/example/ticketing/shedlock/TicketingLockProvider.html": true,
	} {
		if _, exists := files["api/"+page]; exists != isPublic {
			t.Errorf("%s exists: %v", page, exists)
		}
	}
}

func TestJarsForAnIDE(t *testing.T) {
	needTools(t, "mvn", "javac")
	for pattern, file := range map[string]string{
		"ticketing-client-*-sources.jar":   "example/ticketing/Ticket.java",
		"ticketing-client-*-javadoc.jar":   "example/ticketing/Ticket.html",
		"ticketing-shedlock-*-sources.jar": "example/ticketing/shedlock/TicketingLockProvider.java",
		"ticketing-shedlock-*-javadoc.jar": "example/ticketing/shedlock/TicketingLockProvider.html",
	} {
		jar, err := zip.OpenReader(built(t, pattern))
		if err != nil {
			t.Fatal(err)
		}
		if _, err := fs.Stat(jar, file); err != nil {
			t.Errorf("%s: %v", pattern, err)
		}
		jar.Close()
	}
}

// mdBook empties the directory that it renders into.
func TestSiteSparesOtherFiles(t *testing.T) {
	dir := t.TempDir()
	file := filepath.Join(dir, ".htaccess")
	if err := os.WriteFile(file, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	out, err := exec.Command("manual/site.sh", dir).CombinedOutput()
	if err == nil {
		t.Errorf("site.sh succeeded in a directory with another file, want it to fail:\n%s", out)
	}
	if want := "is not empty"; !strings.Contains(string(out), want) {
		t.Errorf("site.sh printed %q (%v), want it to contain %q", out, err, want)
	}
	if _, err := os.Stat(file); err != nil {
		t.Error(err)
	}
}

// pages.sh copies each page and what it links to, or fails.
func TestPagesScript(t *testing.T) {
	for _, c := range []struct {
		change string
		fails  bool
	}{
		{`echo "f[0](a's)" >>README.md`, false},
		{"echo '[outside](../a.md)' >>README.md", true},
		{"rm LICENSE", true},
		{"rm -rf .git", true},
	} {
		dir := filepath.Join(t.TempDir(), "a clone")
		output(t, exec.Command("sh", "-ec", `mkdir -p "$0/release/manual" && cp manual/pages.sh "$0/release/manual" && cd "$0"
			echo '[licence](LICENSE)' >SECURITY.md && touch README.md LICENSE && git init -q && git add .
			`+c.change, dir))
		pages := filepath.Join(dir, "pages")
		out, err := exec.Command(filepath.Join(dir, "release/manual/pages.sh"), pages).CombinedOutput()
		copied := strings.Fields(output(t, exec.Command("ls", pages)))
		if (err != nil) != c.fails || err == nil && strings.Join(copied, " ") != "LICENSE README.md SECURITY.md" {
			t.Errorf("%s: %v, copied %v\n%s", c.change, err, copied, out)
		}
	}
}
