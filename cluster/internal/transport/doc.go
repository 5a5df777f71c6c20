// Package transport carries Raft messages between nodes. It does not decide who may connect:
// package cluster makes the connections, and hands them over.
//
// Read peerconn.go (one connection), mesh.go (all of a node's connections), events_linux.go (polling them),
// and resolve.go (finding a peer by name).
package transport
