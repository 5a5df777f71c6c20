// Package failover owns the rehearsal of `ticketing bench failover`: real Go clients hold locks while someone else
// makes a server fail. It measures each outage, counts lost leases, and verifies the grants. It causes no fault, and
// uses only the client's public API. cmd/ticketing and the cluster's tests call it.
//
// A holder is one client, which keeps one key. A probe is one short lock that a holder takes on a new key, to see
// whether it is served. The monitor is a goroutine that looks at the probes and the leases at each tick.
//
// Reading path: rehearsal.go (start and stop), holder.go, probe.go, verify.go, outage.go, margin.go, monitor.go; then the
// output: result.go, advice.go, timeline.go, table.go, page.go, display.go.
package failover
