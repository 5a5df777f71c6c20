package credentials

import (
	"strings"

	"ticketing.example/auth"
)

// pemBoundaryFixer repairs files that were concatenated with byte order marks, or without final newlines.
var pemBoundaryFixer = strings.NewReplacer("\ufeff", "\n", "----------BEGIN", "-----\n-----BEGIN")

// cleanPEM normalizes a PEM file, because encoding/pem silently skips malformed blocks.
func cleanPEM(file []byte) []byte {
	return []byte(pemBoundaryFixer.Replace(string(auth.DecodeText(file))) + "\n")
}
