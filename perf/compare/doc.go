// Command compare benchmarks Ticketing against other lock servers on the local machine. It prints every figure
// with its target, and writes the tables of docs/reference/performance.md and docs/internals/benchmarks.md.
// It is a separate module, so that the other servers' libraries do not become our dependencies.
//
//	make compare           # everything
//	make compare QUICK=1   # shorter trials; prints only
//
// It never measures two servers at once. All are running, and one at a time is under load for a short trial,
// round after round, so that drift in the machine's speed affects all alike.
// The unit of work is a pair: one acquire and its release.
//
// Read main.go (the parts), figure.go (their results) and trials.go first. Loads come from generator.go, which
// speaks wire protocols on one thread, or from callers.go, which calls client libraries.
package main
