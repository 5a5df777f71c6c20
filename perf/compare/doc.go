// Command compare measures Ticketing beside other lock servers on the machine it runs on. It
// prints every figure with its target, and writes the tables of docs/reference/performance.md.
// It is a module of its own, so that the other servers' libraries stay out of ours.
//
//	make compare           # everything
//	make compare QUICK=1   # shorter turns; prints only
//
// It never measures two servers at once. All are up, and one at a time is under load for a turn,
// round after round, so that drift of the machine affects all alike.
//
// Read main.go (the parts), figure.go (their results) and trials.go first. Loads come from
// generator.go, which speaks wire protocols on one thread, or from callers.go, which calls libraries.
package main
