// Package conform is the conformance kit for clients in any language, run by `ticketing conform`.
//
// A driver is a small program that wraps the client under test. The kit writes JSON requests to its stdin,
// and reads one report for each from its stdout (docs/guide/write-a-client.md). Each [Case] starts scripted
// servers (client/scripted), has the driver make calls, and checks both the reports and the frames that the
// servers received. A scripted.Order says how a server treats a frame; an "honest" one acts like a real server.
//
// The cases use these words:
//
//   - A job is work that the client runs under a lock.
//   - Its form is the client API that runs it: hold, lock (the block form of acquire), or, for leader election,
//     lead or candidate.
//   - A group is the workers that spread one list of keys. A peer is a worker that the kit runs itself.
//   - A keep leaves the key locked after the work.
//   - A scheduled job is a job with a keep time, under an exclusive lock.
//   - A channel is a connection's number, which a reconnect preserves. A connection that takes over a channel
//     replaces the older one, which the server closes, or "fences" (§7.7).
//
// Read run.go, driver.go and rig.go first; for jobs, jobrig.go and jobtable.go. Most other files have the cases
// of one subject.
//
// A bare § cites docs/reference/client-rules.md, and E12.4 cites docs/reference/protocol-extensions.md.
package conform
