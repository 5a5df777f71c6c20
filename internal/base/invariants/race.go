//go:build race

package invariants

// Race reports whether the program was built with the race detector.
const Race = true
