// Package e2e is the black-box test suite of the server: raw bytes over real TCP sockets
// against the real binary, which each test starts and kills.
//
// The tests rely only on the wire protocol and the manual, and import only test helpers. They write and parse
// frames by hand, so that a defect in the codec cannot hide itself. Assertions about time compare two readings
// of one clock. "§n" cites docs/reference/protocol.md.
//
// Nothing imports it; `go test ./internal/test/e2e` runs it. Settings:
//
//	E2E_FULL=1    open as many connections as the protocol allows
//
// Package servertest has more settings for the server, and package seed for random seeds.
package e2e
