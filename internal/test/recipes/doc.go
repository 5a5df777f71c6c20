// Package recipes runs the examples of the manual exactly as they are printed, against real servers.
// It also checks the output and the messages that the pages show. It has only tests.
package recipes
