// Package conform is the conformance kit for clients in any language, run by `ticketing conform`.
//
// A driver is a small program that wraps the client under test. The kit writes JSON requests to its stdin,
// and reads one report for each from its stdout (docs/guide/write-a-client.md). Each [Case] starts scripted
// servers (client/scripted), has the driver make calls, and checks both the reports and the frames that the
// servers received. A scripted.Order says how a server treats a frame; an "honest" one acts like a real server.
//
// A bare § cites docs/reference/client-rules.md, and E12.4 cites docs/reference/protocol-extensions.md.
package conform
