// Package state is the cluster's replicated state machine: which token holds which key until when, the last
// token issued, and the members. It also defines their encoding. A log entry carries a batch of records
// (replica.Record), one membership change or the end of a pause, and a snapshot carries the whole state.
//
// A Machine applies the log's entries in order, deterministically: the result depends only on their bytes, indexes
// and terms, so machines that applied the same entries have the same Hash. Time comes from the entries, each of
// which carries a reading of the lease clock (package core). Waiters and queues are not replicated; they exist
// only in the leader's shards. The package starts no goroutine, takes no lock, logs nothing and does no I/O.
//
// An entry is applied atomically. If any of its records conflicts with the state (ErrMisfit), only the index and the
// term change, on every node alike. The node that proposed it must stop, because its shards have diverged.
//
// The tokens of one term reach the log out of order, because each event loop submits separately. They are all
// greater than every token of an earlier term.
//
// Package cluster/core calls it, on one goroutine; others read only a Frozen state.
// A citation such as §7 refers to docs/reference/protocol.md.
package state
