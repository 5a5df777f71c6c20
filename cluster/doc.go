// Package cluster keeps several nodes of the server in agreement. It drives the consensus
// (cluster/core) over a disk (cluster/internal/storage) and connections (cluster/internal/transport),
// and decides who is a member.
//
// It decides nothing about locks: the leader's shards do, in package loop, and
// the engine replicates what they decided and says when it has. Package
// internal/node joins the two; cluster/replica is their contract.
//
// Reading order:
//
//  1. node.go, data.go, inbox.go, view.go: the goroutine that drives a node, and how others reach it.
//  2. hello.go, peers.go, links.go, makewire.go: how nodes find each other and connect.
//  3. found.go, admit.go, members.go, oldcopy.go: bootstrap and membership.
//  4. settings.go, gate.go, slots.go, notes.go: what members must agree on.
//  5. standin.go, slowdisk.go: slow disks.
//  6. seed.go, recover.go, successor.go: a new cluster from old data.
//  7. status.go, ready.go, operators.go, tunnel.go: what the admin and HTTP ports use.
package cluster
