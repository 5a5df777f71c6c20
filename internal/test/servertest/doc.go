// Package servertest builds the ticketing program and runs it for tests and tools: one
// server, a cluster, or a client command. It starts processes, sends them signals, and reads
// their addresses, logs, status and metrics. [StartPostgres] starts a database for the
// examples that need one. "§n" cites docs/reference/protocol.md.
//
// A test calls [Start] or [NewCluster], whose methods fail the test on error. A tool
// calls [Launch], which returns errors. Environment variables:
//
//	TEST_BINARY=path  test this program instead of building one
//	TEST_RACE=1       build the program with the race detector
//	TEST_TAGS=...     its build tags; the default is debug if the caller has that tag
package servertest
