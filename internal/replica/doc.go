// Package replica is the contract between a node's server (package loop) and the
// node's part in the cluster (package cluster). Neither imports the other.
//
// The server submits its shards' decisions to a [Log], one [Turn] at a time. The cluster tells the [Server]
// when it gains leadership, which turns are confirmed, and when it loses leadership. A turn carries one
// [Record] for each change of a key's holders. [Status] is a node's view of its cluster, as the admin
// endpoint and the commands show it, with each member's [Vitals].
//
// The package has only types, the record encoding and the [TurnQueue]. A citation such as §2 refers to docs/reference/protocol.md.
package replica
