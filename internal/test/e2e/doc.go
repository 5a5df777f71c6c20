// Package e2e judges the server from outside. It owns the black-box suite:
// raw bytes over real TCP sockets against the real binary, started as a
// process of its own for each test and ended by SIGKILL.
//
// It knows the wire protocol and the operating manual and nothing else: of the
// project it imports only what starts the server, and it writes and reads frames
// by hand, so a defect of the codec cannot hide behind itself. What it says about
// time compares two readings of one clock.
//
// Nothing imports it; `go test ./internal/test/e2e` runs it. Settings:
//
//	E2E_FULL=1    the greatest number of connections the protocol allows
//
// Package servertest has settings for the server, package seed for what is drawn.
package e2e
