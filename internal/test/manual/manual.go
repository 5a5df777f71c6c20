// Package manual reads the pages under docs for tests, and compares the
// output that a page shows with what the program prints. It runs nothing.
package manual

import (
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// Page returns the text of a page, such as "operating/cluster.md".
func Page(t testing.TB, name string) string {
	t.Helper()
	text, err := os.ReadFile(filepath.Join(docsDir(t), name))
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

// docsDir finds the manual above the directory of the test's package.
func docsDir(t testing.TB) string {
	t.Helper()
	dir, err := os.Getwd()
	if err != nil {
		t.Fatal(err)
	}
	for ; dir != filepath.Dir(dir); dir = filepath.Dir(dir) {
		if _, err := os.Stat(filepath.Join(dir, "docs", "README.md")); err == nil {
			return filepath.Join(dir, "docs")
		}
	}
	t.Fatal("no parent directory has docs/README.md")
	return ""
}

// Blocks returns the code blocks between a heading and the next one of level 2. The page's title is a heading too.
// The language is a regular expression.
func Blocks(t testing.TB, page, heading, language string) (all []string) {
	t.Helper()
	_, section, _ := strings.Cut(Page(t, page), "# "+heading+"\n")
	section, _, _ = strings.Cut(section, "\n## ")
	for _, block := range regexp.MustCompile("(?s)```"+language+"\n(.*?)```").FindAllStringSubmatch(section, -1) {
		all = append(all, block[1])
	}
	if all == nil {
		t.Fatalf("%s has no %s block under %q", page, language, heading)
	}
	return all
}

// varying is what differs between two runs of any command.
var varying = []string{
	`\d{4}-\d\d-\d\d([T ]\d\d:\d\d:\d\d)?`, // dates and times
	`\d+(\.\d+){3}(:\d+)?`,                 // addresses
	`\b(\d+(\.\d+)? ?(h|ms|m|µs|ns|s))+\b`, // durations
	`\d{12,}`,                              // tokens
}

// Matches reports whether the printed output is what a page shows. A shown line "..." stands for any number of
// lines. Spacing, times, tokens and addresses may differ, and so may what matches one of the patterns in ignored.
func Matches(shown, printed string, ignored ...string) bool {
	mask := regexp.MustCompile(strings.Join(slices.Concat(varying, ignored), "|"))
	want := "^"
	for _, line := range normalize(shown, mask) {
		if line == "...\n" {
			want += `(.*\n)*`
		} else {
			want += regexp.QuoteMeta(line)
		}
	}
	return regexp.MustCompile(want + "$").MatchString(strings.Join(normalize(printed, mask), ""))
}

// normalize returns the lines that are not blank, with single spaces, and with "#" for each match of mask.
func normalize(text string, mask *regexp.Regexp) (lines []string) {
	for line := range strings.Lines(text) {
		words := strings.Fields(line)
		if len(words) > 0 {
			lines = append(lines, mask.ReplaceAllString(strings.Join(words, " "), "#")+"\n")
		}
	}
	return lines
}

// Compare fails the test unless the output [Matches].
func Compare(t testing.TB, shown, printed string, ignored ...string) {
	t.Helper()
	if !Matches(shown, printed, ignored...) {
		t.Errorf("the manual shows:\n%s\nthe program prints:\n%s", shown, printed)
	}
}
