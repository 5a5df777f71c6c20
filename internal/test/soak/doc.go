// Package soak runs a real server under a mixed and hostile load for a long time. It checks
// the replies meanwhile, and at the end that the process has leaked nothing.
//
// The verified load comes from package bench: hundreds to thousands of connections. Beside
// it there are clients that disconnect in every possible way, killed processes, slow readers,
// garbage, wrong digests and silent peers. Meanwhile secrets and certificates are rotated, file
// descriptors run out and metrics are scraped. A second server with TLS gets a third of this load.
//
// The package observes the server only through the protocol, the admin endpoint and /proc.
// It has only tests. SOAK=10m sets the duration, which is a few seconds by default. Run it
// with `make soak`.
package soak
