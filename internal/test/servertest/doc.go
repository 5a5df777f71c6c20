// Package servertest builds the ticketing program and runs it for tests and for
// tools: one server, a cluster, or a client command. It starts processes, sends them signals, and
// reads their addresses, logs, status and metrics. It speaks no protocol of
// clients and judges nothing. [StartPostgres] starts a database for the examples that need one.
//
// A test calls [Start] or [NewCluster], whose methods end the test when
// something fails. A tool calls [Launch], which returns errors. Settings:
//
//	TEST_BINARY=path  the program, instead of one that is built
//	TEST_RACE=1       it is built with the race detector
//	TEST_TAGS=...     build tags for it; by default debug, if the caller is built with that
package servertest
