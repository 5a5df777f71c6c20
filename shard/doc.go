// Package shard is the lock state machine: it decides which token holds which key, which attempts (acquire
// requests) wait for it, and when leases expire and waits time out.
//
// A shard owns the keys that hash to it, with their leases, queues and timers. Each command, such as Acquire,
// takes the current instant as an argument. Outcomes for clients other than the caller are returned as events.
// A shard never reads a clock, starts a goroutine, takes a lock, logs or does I/O. It belongs to one goroutine;
// shards share only the server-wide limits (Budgets), the quotas, and key sets (keys locked together) that span
// them. Package loop runs one shard per event loop.
//
// The caller calls Advance at the instant that Next returns. After each command, it:
//
//  1. calls Deliver, if HasWork is true;
//  2. takes the Events, and calls ClearEvents;
//  3. queues TakeChanges for the disk, or submits TakeRecords to the cluster's log;
//  4. only then passes TakeMail to the other shards' Receive (see Mail).
//
// Steps 2 to 4 may cover several commands. No outcome may reach a client before the write or commit on which it
// depends.
//
// Citations such as §3.7 refer to docs/reference/protocol.md, and those such as E8 to
// docs/reference/protocol-extensions.md.
//
// The life of a key (§3, §4, §10). A key has an entry from its grant until it is released, or the shard
// notices that the lease has expired:
//
//	        ┌────────────────────── FREE ◀─────────────────────┐
//	Acquire │                        ▲                         │ hold ends, and every
//	        ▼         hold ends      │                         │ waiter's wait has too
//	   HELD, NO QUEUE ───────────────┘                         │
//	    (no timer)  ◀────────────────────────────────── HELD, QUEUE ──┐
//	        │         the last waiter is granted,       (timers: each │ hold ends: the first live
//	        │         times out or leaves                wait, lease) │ waiter is granted, more wait
//	        └────────────────────────────────────────────▶  ▲  ▲ ◀────┘
//	          Acquire with wait > 0: parked              └──┘ Acquire with wait > 0: parked
//
// A hold, a granted lock, ends by Release with its token, or by expiry. A timer triggers the expiry if a waiter, a
// set, a shared key, the disk or the log depends on it (expiries.go). Otherwise the next command on the key does, or
// a periodic sweep.
//
// Timers may fire late, so each command compares deadlines with its own instant: one that is not after now has
// passed. A waiter past its deadline gets TimedOut, never the key. A waiter counts against the limits of §7
// until its outcome is issued.
//
// In a cluster a shard keeps a journal of its decisions (journal.go), and a lease starts only when its grant
// is committed.
//
// Reading order: acquire.go and release.go have the two main commands, entry.go the state of a key, queue.go
// its waiters, table.go the hash table, and sweep.go the work of Advance. extend.go, cancel.go and inspect.go have
// the other commands, and budgets.go and quotas.go the limits. sharedholds.go adds several holders of one key,
// slots.go their numbers, and set.go one holder of several keys. jobs.go and runs.go have scheduled jobs. stored.go and restart.go have
// what survives a restart, listing.go what survives a crash of the process, and pause.go the recovery after any other crash.
package shard
