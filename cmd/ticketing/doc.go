// Command ticketing is the lock server and its command line in one binary.
//
// This package owns the commands, their flags and environment variables, their output and the exit codes.
// Settings are validated before anything starts. Package node runs the server, and the client commands (lock,
// acquire, release, inspect) use package client. docs/reference/cli.md is the user's reference, and "client
// rules §" cites docs/reference/client-rules.md.
//
// Each command is a struct that cli.go lists. The kong parser fills it in and calls its Run method. The type
// of the returned error decides the exit code (exit.go).
package main
