//go:build !unix

package client

import "syscall"

// isConnecting cannot ask the kernel here, so a connect counts as unfinished until the dial returns.
func isConnecting(syscall.RawConn) bool { return true }
