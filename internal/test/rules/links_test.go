package rules

import (
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"ticketing.example/internal/test/need"
)

var (
	link    = regexp.MustCompile(`\]\(([^)\s]+)\)`)
	heading = regexp.MustCompile(`(?m)^#+ (.*)$`)
	code    = regexp.MustCompile("(?ms)^```.*?^```")
	unnamed = regexp.MustCompile(`[^\w\- ]`)
)

// headings returns the names by which links reach the headings of a page.
func headings(page string) map[string]bool {
	all := map[string]bool{}
	for _, m := range heading.FindAllStringSubmatch(code.ReplaceAllString(page, ""), -1) {
		text := link.ReplaceAllString(strings.ToLower(m[1]), "")
		all[strings.ReplaceAll(unnamed.ReplaceAllString(text, ""), " ", "-")] = true
	}
	return all
}

// brokenLinks returns the links of a page to files and headings that are not there.
func brokenLinks(name, page string) (broken []string) {
	for _, m := range link.FindAllStringSubmatch(code.ReplaceAllString(page, ""), -1) {
		path, anchor, _ := strings.Cut(m[1], "#")
		if strings.Contains(path, ":") { // elsewhere
			continue
		}
		target := page
		if path != "" {
			at := filepath.Join(root, filepath.Dir(name), path)
			text, err := os.ReadFile(at)
			if _, missing := os.Stat(at); missing != nil || err != nil && anchor != "" {
				broken = append(broken, m[1])
				continue
			}
			target = string(text)
		}
		if anchor != "" && !headings(target)[anchor] {
			broken = append(broken, m[1])
		}
	}
	return broken
}

// projectFiles lists the files in dir that match a pattern, as they would be after git add --all.
func projectFiles(t *testing.T, dir string, patterns ...string) []string {
	t.Helper()
	args := []string{"-C", dir, "ls-files", "-z", "--cached", "--others", "--exclude-standard"}
	out, err := exec.Command("git", append(args, patterns...)...).Output()
	if err != nil {
		need.Missing(t, "which files belong to the project only git can tell: %v", err)
	}
	return slices.DeleteFunc(strings.Split(string(out), "\x00"), func(name string) bool {
		_, err := os.Stat(filepath.Join(dir, name))
		return name == "" || os.IsNotExist(err)
	})
}

// Links between the pages of the documentation lead somewhere.
func TestLinks(t *testing.T) {
	page := "# A title\n## `code` & more\n[1](#a-title) [2](#code--more) [3](README.md) [4](docs) [5](https://example.org/x#y)\n" +
		"[6](#nowhere) [7](docs/nothing.md) [8](README.md#nowhere)\n```\n# no title\n[9](no/link)\n```\n[10](#no-title)"
	if got := strings.Join(brokenLinks("x.md", page), " "); got != "#nowhere docs/nothing.md README.md#nowhere #no-title" {
		t.Fatalf("the rule objects to %s", got)
	}
	for _, name := range projectFiles(t, root, "*.md") {
		text, err := os.ReadFile(filepath.Join(root, name))
		if err != nil {
			t.Fatal(err)
		}
		for _, one := range brokenLinks(name, string(text)) {
			t.Errorf("%s: %s leads nowhere", name, one)
		}
	}
}

// The packages and the site carry the files that pages link to. A web server would not show a directory, and the go
// command would take a Go file in bin/manual for a package.
func TestLinksCanBeShipped(t *testing.T) {
	for _, name := range projectFiles(t, root, "*.md") {
		text, err := os.ReadFile(filepath.Join(root, name))
		if err != nil {
			t.Fatal(err)
		}
		for _, m := range link.FindAllStringSubmatch(code.ReplaceAllString(string(text), ""), -1) {
			path, _, _ := strings.Cut(m[1], "#")
			file, err := os.Stat(filepath.Join(root, filepath.Dir(name), path))
			if path == "" || err != nil { // a heading or another site; TestLinks reports a missing file
				continue
			}
			if file.IsDir() || strings.HasSuffix(path, ".go") {
				t.Errorf("%s links to %s: put its path between backticks instead", name, path)
			}
		}
	}
}

// The manual's index links to each of its pages.
func TestIndex(t *testing.T) {
	index, err := os.ReadFile(filepath.Join(root, "docs/README.md"))
	if err != nil {
		t.Fatal(err)
	}
	for _, name := range projectFiles(t, filepath.Join(root, "docs"), "*.md") {
		if name != "README.md" && !strings.Contains(string(index), "]("+name+")") {
			t.Errorf("docs/README.md has no link to %s", name)
		}
	}
}

// What names a Go file: a page between backticks, and a comment.
var (
	fileOnPage    = regexp.MustCompile("`([a-z0-9_/]+\\.go)`")
	fileInComment = regexp.MustCompile(`(?m)^\s*//.*?[ (]([a-z0-9_/]+\.go)\b`)
)

// missingFiles returns the Go files that a text names and that are not among all.
func missingFiles(named *regexp.Regexp, text string, all []string) (missing []string) {
	for _, m := range named.FindAllStringSubmatch(text, -1) {
		if !slices.ContainsFunc(all, func(name string) bool { return strings.HasSuffix("/"+name, "/"+m[1]) }) {
			missing = append(missing, m[1])
		}
	}
	return missing
}

// Pages and comments name no Go file that was renamed.
func TestNamedFiles(t *testing.T) {
	for text, named := range map[string]*regexp.Regexp{
		"see `a/b.go` and `b.go`, `gone.go` and `a/NAME.go`":                   fileOnPage,
		"// c (b.go)\n\t// what d (gone.go) did\nname(\"x.go\") // no comment": fileInComment,
	} {
		if got := strings.Join(missingFiles(named, text, []string{"a/b.go"}), " "); got != "gone.go" {
			t.Fatalf("%s: the rule objects to %s", text, got)
		}
	}
	all := projectFiles(t, root, "*.md", "*.go")
	for _, name := range all {
		text, err := os.ReadFile(filepath.Join(root, name))
		if err != nil {
			t.Fatal(err)
		}
		named := fileInComment
		if strings.HasSuffix(name, ".md") {
			named = fileOnPage
		}
		for _, one := range missingFiles(named, string(text), all) {
			t.Errorf("%s names %s, which is not there", name, one)
		}
	}
}
