// Package shard is the lock state machine: it decides which token holds which key, which attempts (acquire
// requests) wait for it, and when leases expire and waits time out.
//
// A shard owns the keys that hash to it, with their leases, queues and timers. Each command (Acquire, Release,
// RemoveWaiters, Advance) takes the current instant as an argument. Outcomes for clients other than the caller
// are returned as events. A shard never reads a clock, starts a goroutine, takes a lock, logs or does I/O. It
// belongs to one goroutine; shards share only the server-wide limits (Budgets), the quotas, and key sets (keys
// locked together) that span them. Package loop runs one shard per event loop.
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
//	          Acquire with wait ≥ 1: parked              └──┘ Acquire with wait ≥ 1: parked
//
// A hold, a granted lock, ends by Release with its token, or by expiry. If the key has a queue, or in a cluster,
// a timer triggers the expiry (expiries.go). Otherwise the next command on the key does, or a periodic sweep.
//
// Timers may fire late, so each command compares deadlines with its own instant: one that is not after now has
// passed. A waiter past its deadline gets TimedOut, never the key. A waiter counts against the limits of §7
// until its outcome is issued.
//
// In a cluster a shard keeps a journal of its decisions (journal.go), and a lease starts only when its grant
// is committed.
//
// Reading order: acquire.go and release.go have the two main commands, entry.go the state of a key, queue.go
// its waiters, table.go the hash table, and sweep.go the work of Advance. sharedholds.go adds several holders
// of one key, set.go one holder of several keys, and pause.go the recovery after a crash.
package shard
