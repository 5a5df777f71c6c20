package setting

import (
	"regexp"
	"strings"
	"unicode"
)

// People paste a private key where its path belongs. An error that quoted that path would put the key into the log
// of a CI job or a pod. So such a value is refused while it is parsed, and no later error can see it.

const (
	pemStart       = "-----BEGIN"
	pemStartBase64 = "LS0tLS1CRUdJT" // as in a Kubernetes Secret
)

// isPEM reports whether a value is the contents of a PEM file. It may have an opening quote without a closing one.
func isPEM(value string) bool {
	return strings.Contains(value, pemStart) || strings.HasPrefix(strings.TrimLeftFunc(value, isPadding), pemStartBase64)
}

// isPadding reports whether r is a space, a quote or a byte order mark.
func isPadding(r rune) bool { return unicode.IsSpace(r) || strings.ContainsRune("\"'\ufeff", r) }

func refusePEM(name string) *Error {
	return &Error{Name: name, Problem: "needs a path, but has the contents of a PEM file: save them to a file, and give its path"}
}

// pemInMessage matches PEM text in a message, and all that follows it.
var pemInMessage = regexp.MustCompile(`(?s)(` + pemStart + `|\b` + pemStartBase64 + `).*`)

// CutPEM cuts a parser's message off where it begins to quote PEM text. A key that has missed its flag ends up there.
func CutPEM(message string) (cut string, found bool) {
	cut = pemInMessage.ReplaceAllLiteralString(message, "[PEM text, not shown]")
	return cut, cut != message
}
