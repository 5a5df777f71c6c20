// Command ticketing is the lock server and its command line in one binary.
//
// This package owns the commands with their flags and environment variables, checked before
// anything is started, their output, and the exit codes. Package node
// runs the server, package client asks for the client commands.
// docs/reference/cli.md is its guide.
//
// Each command is a struct in a file of its own, listed in cli.go, with a
// method Run(context.Context, *process) error. An error decides the exit code
// by its type (exit.go).
package main
