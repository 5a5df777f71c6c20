// Package admin serves a node's HTTP endpoint for operators and monitoring: health, readiness, metrics, a
// JSON status, profiles and a dashboard.
//
// It owns the admin listener's connections and the names of all ticketing_* metrics. It reads the state of
// the event loops through a Source, and never blocks a loop. Operators can also make changes: free keys,
// close connections, and change the cluster's membership. guard.go decides who may do what.
//
// Read admin.go (the routes) first, then guard.go (access checks), leader.go (forwarding), keys.go, status.go and
// metrics.go. The background work is in samples.go and scan.go. "History" has two meanings: /history has the samples
// for the dashboard's charts (samples.go), and /history/events the past holds and waits (events.go).
//
// Package node starts it beside the lock server. Package api has the JSON types. Citations such as §7 refer
// to docs/reference/protocol.md.
package admin
