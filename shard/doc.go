// Package shard decides the locks: which token holds which key, which attempts wait
// for it, and when leases and waits end.
//
// A shard owns the keys that hash to it: their leases, their queues and the
// timers of both. Each command (Acquire, Release, RemoveWaiters, Advance) has the
// instant at which it happens as an argument. Outcomes for other clients than the
// caller's are events. A shard never reads a clock, starts no goroutine, takes
// no lock, logs nothing and knows no socket and no frame. It belongs to one
// goroutine; shards share only the Budgets and the key sets that span them. Package
// loop calls it, one shard a loop.
//
// The life of a key (§3, §4, §10). A key has an entry while a token holds it, and
// after the end of the lease until the shard notices that end:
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
// A hold ends by Release with its token, or by expiry: its lease's deadline is
// reached. With a queue, and in a cluster, a heap notices the expiry (expiries.go).
// Otherwise the next command on the key does, or the sweep.
//
// Timers may fire a tick late, so each command compares deadlines with its own
// instant: a lease whose deadline is not after now has ended, and a waiter
// whose deadline is not after now gets TimedOut, never the key. A waiter counts
// against the limits of §7 until its outcome is out.
//
// In a cluster a shard keeps a journal of what it decides (journal.go), and a
// lease starts when its grant is confirmed: until then nothing but a release
// ends the hold.
//
// Where to read on: acquire.go and release.go are the two main commands, queue.go
// parks, hands over and removes waiters, table.go finds entries by key, sweep.go does
// the work of Advance. sharedholds.go adds several holders of one key, and set.go one
// holder of several keys.
package shard
