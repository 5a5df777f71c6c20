// Package invariants says how the program was built: with the tag "debug", which makes
// packages check themselves at some cost, or with the race detector, which is slow and
// allocates. Both are constants, so a plain build has no trace of the checks.
package invariants
