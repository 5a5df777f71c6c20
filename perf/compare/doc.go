// Command compare benchmarks Ticketing against other lock servers on the local machine. It prints every figure
// with its target, and writes the tables of docs/reference/performance.md and docs/internals/benchmarks.md.
// It is a separate module, so that the other servers' libraries do not become our dependencies.
//
//	make compare           # everything
//	make compare QUICK=1   # shorter trials; prints only
//
// All servers of a comparison are running, and one at a time is under load for a short trial, round after round, so
// that drift in the machine's speed affects all alike. Only the part disks loads several at once.
//
// The package uses these words:
//
//   - A pair is one acquire and its release: the unit of work.
//   - A part is one section of the benchmark. It yields figures, some of which have a target.
//   - A trial is one short measurement of one server.
//   - A load is a function that runs one trial.
//   - A contestant is one side of a comparison. It starts its servers, and returns their load.
//   - A rig owns the servers and connections of one comparison, and closes them at its end.
//   - A subject is a server that the generator loads through its wire protocol, with a workload. A shape is a
//     workload's connections × requests in flight on each.
//   - A library is a server that goroutines call through its Go client. A use is their number, and that of their keys.
//
// Read main.go (the parts), figure.go (their results) and trials.go first. Loads come from generator.go, which
// speaks wire protocols on one thread, or from callers.go, which calls client libraries.
package main
