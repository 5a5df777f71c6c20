package setting

import (
	"fmt"
	"regexp"
	"strings"
	"unicode"
	"unicode/utf8"
)

// Assignment is a line of an environment file.
type Assignment struct {
	Name, Value string
	Where       string // the file and the line, for messages
}

// assignment matches NAME=value as a shell or systemd reads it, with an optional trailing comment.
var assignment = regexp.MustCompile(`^(?:export\s+)?(\w+)\s*=(?:\s*"([^"']*)"|\s*'([^']*)'|([^"']*?))(?:\s+#.*)?$`)

// assignmentStart also matches the first line of a quoted value that has several. It leaves out a trailing comment.
var assignmentStart = regexp.MustCompile(`^(?:export\s+)?(\w+)\s*=(.*?)(?:\s+#.*)?$`)

// ParseAssignment parses one line of an environment file. It expands nothing.
func ParseAssignment(line string) (name, value string, ok bool) {
	parts := assignment.FindStringSubmatch(strings.TrimSpace(line))
	if parts == nil {
		return "", "", false
	}
	return parts[1], strings.TrimSpace(parts[2] + parts[3] + parts[4]), true
}

// ParseFile parses the text of an environment file. An error names the file and the line, but does not quote the
// line, which may contain a secret. isPath says which variables name a file or a directory.
func ParseFile(file string, text []byte, isPath func(variable string) bool) (all []Assignment, err error) {
	for i, line := range strings.Split(strings.NewReplacer("\r\n", "\n", "\r", "\n").Replace(string(text)), "\n") {
		line = strings.TrimSpace(line)
		if line == "" || line[0] == '#' || line[0] == ';' {
			continue
		}
		where := fmt.Sprintf("%s, line %d", file, i+1)
		if parts := assignmentStart.FindStringSubmatch(line); parts != nil && isPath(parts[1]) && isPEM(parts[2]) {
			return nil, refusePEM(where + ": " + parts[1])
		}
		name, value, ok := ParseAssignment(line)
		if !ok {
			return nil, fmt.Errorf("%s: must be NAME=value, with quotes only around the whole value, or a comment that starts with #", where)
		}
		if !utf8.ValidString(value) || strings.ContainsFunc(value, unicode.IsControl) {
			return nil, fmt.Errorf("%s: the value of %s must be UTF-8 without control characters", where, name)
		}
		all = append(all, Assignment{name, value, where})
	}
	return all, nil
}
