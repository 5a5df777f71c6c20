package health

import "strings"

// Some causes reach a status only as sentences, because hellos of all releases carry them so. This file has every rule
// that reads one. TestHealthParsesTheTextsOfARealNode in package cluster feeds it what the nodes write.

// namesIn returns the members that share a warning of replica.Status.CertificateWarnings.
func namesIn(warning string) []string {
	names, _, _ := strings.Cut(warning, ": ")
	return strings.Split(names, ", ")
}

// isExpiryOf reports whether a certificate's warning explains the error of a link.
func isExpiryOf(warning string, l link) bool {
	return strings.Contains(warning, "peer certificate expired") && strings.Contains(l.Error, "expired")
}

// namesFile reports whether the text of a warning mentions a file.
func namesFile(text, path string) bool { return strings.Contains(text, " "+path+" ") }

// hasCure reports whether an entry of replica.Status.Mismatches ends with advice of its own.
func hasCure(mismatch string) bool { return strings.Contains(mismatch, "; ") }

// inThirdPerson rewrites what a member says about itself.
func inThirdPerson(text string, m *member) string {
	return strings.ReplaceAll(text, "this node", m.Name)
}
