// Package loop is the server: it accepts connections, speaks the protocol with
// clients and drives the shards. Its system calls are in loop/socket.
//
// A Server has N event loops, and loop i owns shard i, the lock state of the keys that hash to it. A session
// is one client connection, and belongs to one loop. A thread, one goroutine on one epoll, runs one or more
// loops. Only that thread accesses their sessions, timers and shards, so they need no mutex. Loops on
// different threads exchange messages through mailboxes.
//
// A loop works in turns: it reads the clock, handles one event, and sends the results. A pass of the poller
// handles all events that are ready, one turn each. The path of a request, in reading order:
//
//	thread.go    an event wakes the thread: handleEvent
//	loop.go      the event's loop handles it, and finishes the turn
//	input.go     the client's input is read and parsed: handleInput, consumeFrames
//	requests.go  dispatch and answer: the one path of every request, in any protocol
//	serve.go     between the two, the key's loop executes the request on its shard
//	mailbox.go   carries the request to another loop, and its answer back
//	flush.go     the end of the turn for each session that it changed
//	output.go    the reply is appended to the session's output, and written
//
// Only flushSession writes a session's replies, resumes its input or removes it. Other functions mark the session
// as dirty (markDirty), and it is flushed at the end of the turn; resumeForPermit flushes at once. Calls can nest,
// though. Loops of one thread call each other directly, so serve may call answer. And answer may call serve: an
// answer for a closed session releases its grant.
//
// server.go has New and Serve, where a server's life begins, and config.go their settings. balance.go moves loops
// between threads. locks.go, connections.go, free.go and snapshot.go serve the admin API.
//
// session.go has the states of a session and the reasons why its input waits, and ends.go the table of all
// ways in which it closes. accept.go, tlshandshake.go, tlspermits.go, greeting.go and hello.go turn connections into
// sessions, and tls.go sits between the socket and the frames. channels.go orders a client's successive
// connections. budgets.go limits the requests in flight and divides them among users, and limits.go has the
// constants with their reasons. users.go, surplus.go and callers.go apply ACCESS_FILE.
//
// Cluster mode is the type member (member.go, leadership.go), which is nil on a single node. Likewise the type
// persister (persister.go, diskqueue.go, restart.go) is nil on a server without STATE_DIR.
//
// The package never decides who holds a key (package shard), never decodes a frame itself (package codec) and
// never serves HTTP (server/admin). Package server/node calls it.
//
// Citations such as §3.7 refer to docs/reference/protocol.md, and those such as E8 to
// docs/reference/protocol-extensions.md.
package loop
