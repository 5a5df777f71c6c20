// Package loop is the server: it accepts connections, speaks the protocol with
// clients and drives the shards. Its system calls are in internal/socket.
//
// A Server has N loops, and loop i has shard i. A thread, one goroutine on one epoll, runs one
// or more loops. Only it touches their sessions, timers and shards, so they need no lock.
// Loops of different threads send each other messages through mailboxes.
//
// A loop works in turns: it reads the clock, handles one event, and sends the
// results. The path of a request, in reading order:
//
//	thread.go    an event wakes the thread: handleEvent
//	loop.go      its loop handles it, and finishes the turn
//	input.go     the input of a client is read and parsed: handleInput, takeFrames
//	requests.go  ask and answer: the one path of every request, in any protocol
//	serve.go     between them, the loop of the key has its shard decide
//	mailbox.go   takes the request to another loop, and its answer back
//	flush.go    the end of the turn for each session that it changed
//	output.go    the reply is appended to the output of the session, and written
//
// Calls go down this list. Any function may mark a session (touch, enter, endPause,
// endSession), and settle does the rest. Only settle calls back: for input that had to wait, and for
// the waiters and the unsent grants of a session that ends.
//
// session.go has the states of a session and the reasons why its input waits, and ends.go the
// table of all ways in which one ends. accept.go, tlshandshake.go, greeting.go and hello.go make
// sessions of connections, tls.go stands between the socket and the frames. budgets.go queues
// sessions for a place in the budgets, limits.go has all constants with their reasons. users.go,
// surplus.go and callers.go apply ACCESS_FILE.
//
// Cluster mode is the type member (member.go, leadership.go). On a single node it is
// nil and does nothing. In the same way the type keeper (persister.go, diskqueue.go, restart.go) is nil on a server
// without STATE_DIR.
//
// The package never decides who holds a key (package shard), never reads the bytes of
// a frame itself (package codec) and never serves HTTP (internal/admin). Package
// internal/node calls it.
package loop
