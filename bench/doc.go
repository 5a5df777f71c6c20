// Package bench is a load generator that also verifies the server's replies. It formats a result as a table,
// as JSON or as an HTML report, and compares two results. Citations such as §3.6 refer to
// docs/reference/protocol.md.
//
// [Run] drives a server over raw, pipelined connections from a few worker threads, each with its own epoll
// engine (package engine). A connection has a number of slots, and each slot runs one attempt after another:
// acquire, hold, release. In closed-loop mode, a free slot starts its next attempt at once. In open-loop mode,
// attempts start on a fixed schedule, and latency counts from the scheduled time.
//
// Every reply is verified (verify.go), using only this process's clock. A correct server cannot cause a
// [Violation], however slow it, the network or this process is. The exception is [Lost], which is reported for
// any reply that is later than Config.Patience allows.
//
// In each round, a worker waits for replies, reads and verifies all of them, and only then timestamps and
// writes the resulting requests. So a release counts as sent just before it is written, and a conflicting
// grant that was read before then is detected.
//
// The package starts no server and has no global state. cmd/ticketing calls it.
//
// Reading order: run.go, worker.go, conn.go, replies.go, verify.go, drain.go; then the figures: tally.go, collect.go,
// result.go.
package bench
