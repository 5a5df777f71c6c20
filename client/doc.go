// Package client is the official Ticketing client. It turns the wire of
// protocol.md into calls that are safe to hold a critical section on: who gets
// a [Ticket] may enter; who gets an error must not, and knows why.
//
//	c, err := client.New(client.Config{Addrs: []string{"127.0.0.1:5225"}})
//	...
//	defer c.Close()
//	err = c.Hold(ctx, "invoice-4711", func(ctx context.Context, t *client.Ticket) error {
//		return charge(ctx, t.Token())
//	})
//
// Every error of a call is a [CallError] with one [Class]: not granted,
// certainly not executed, or indeterminate. docs/guide/go.md is the guide, with a
// table of what to do on each error. docs/reference/client-rules.md has
// the rules §1 to §10 that the comments here refer to.
//
// The package owns its connections, the deadlines of calls, and what becomes of
// a grant that no caller can use any more. It extends a lease only if the caller asks for it, never sends an
// acquire again of which a byte may have left, never takes silence for success,
// and logs nothing unless it was given a logger. Programs call it, and the
// client commands of cmd/ticketing. Package scripted, beside it, is a server
// for tests.
//
// # How it works
//
// A call is queued, and a session's writer takes all that is queued at once and
// sends it in one Write. The session's reader matches the replies. One keeper
// goroutine ends what is overdue, one connector goroutine opens sessions. A caller
// that is alone does the work of writer and reader itself (direct.go).
//
//	          submit                encode                     reply
//	caller ───────────▶ queued ──────────────▶ flying ──────────────────▶ settled ──▶ caller
//	                      │  ▲                   │ │                         ▲
//	             the      │  └───────────────────┘ │ no verdict in time,     │
//	             caller   │   M, E no_leader, ...: │ connection broken       │
//	             leaves   │   certainly not        └─────────────────────────┘
//	                      │   executed             │ the caller leaves
//	                      ▼                        ▼
//	                   dropped                 abandoned ──▶ A that comes is released
//
// queued: certainly unsent. flying: a byte may have left. Only the writer moves
// a call from the first to the second, under the session's lock and right
// before its Write; when that Write fails, the number of bytes it passed on
// says which frames are certainly unsent.
//
// A grant's lease counts from a moment that was certainly before the grant: when
// the request was sent, or the last probe that was answered (probe.go).
//
// Reading path:
//
//  1. A call: acquire.go (an attempt from end to end), options.go, wait.go (repeating it), call.go,
//     client.go and queue.go (queueing and waking), writer.go, reader.go, direct.go, probe.go.
//  2. No answer: session.go (what becomes of the unanswered), timerloop.go, overdue.go, silence.go,
//     cancel.go, order.go and channels.go (late copies), errors.go and notsent.go.
//  3. Connecting: connector.go and route.go (where and when), dialer.go (DNS), handshake.go, secret.go,
//     hello.go, refusal.go (a full server), search.go (the successor of a silent leader), storm.go
//     (patience after a failover).
//  4. A grant: ticket.go, release.go, extend.go, maxhold.go, keep.go, token.go.
//  5. Jobs: job.go, leasecontext.go, loss.go, hold.go, do.go, lead.go, close.go.
//  6. The rest of the API: config.go, several.go, set.go, inspect.go, key.go, stats.go.
//
// limits.go has the constants. instant.go is the clock; clock_linux.go and clock_other.go know
// when the machine was suspended.
//
// Locks: Client.mu guards the queue, the list of sessions and the route;
// session.mu guards a session's tables and the state of calls that fly on it.
// Neither is taken under the other, and no goroutine is woken under either.
package client
