// Package chaos injects faults into a cluster of real servers under load, and checks
// what the clients saw. It owns the namespaces that the servers run in, the faults, the
// load (through the Go client) and the steps of a run. Its subpackage history owns the
// record of calls and the checkers.
//
// A run has its own process and namespaces (namespace.go). The network namespace has only
// a loopback interface, where node i is 127.0.1.i and client j is 127.0.2.j, so that
// nftables can partition any two of them (net.go). In the mount namespace, each node's
// disk is a small file system that can be filled (disk.go). The PID namespace ensures
// that nothing outlives the run.
//
// Reading path: run.go (a run from start to finish), load.go and operations.go (what
// clients do), nemesis.go and faults.go (the faults), watch.go (the servers' status),
// report.go. broken.go builds servers with planted bugs, to show that a run detects them.
//
// The package observes a server only from outside. `make chaos` and `make chaos-broken`
// call it through internal/test/chaos/run.
package chaos
