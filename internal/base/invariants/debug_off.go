//go:build !debug

package invariants

// Debug reports whether the program was built with the tag "debug", which enables internal consistency checks.
const Debug = false
