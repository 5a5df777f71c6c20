// Package api defines the JSON requests and responses of a node's admin endpoint, and a client for it
// (client.go).
//
// Both package admin and the CLI commands import it; the commands also run on systems that the server does
// not support. Citations such as §7 refer to docs/reference/protocol.md.
package api
