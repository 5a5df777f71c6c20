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
//  1. config.go, node.go, data.go, inbox.go, view.go: the goroutine that drives a node, and how others reach it.
//  2. notifier.go, growth.go: how the server learns that it leads, and when a snapshot is due.
//  3. listen.go, silentconns.go, hello.go, peers.go, links.go, peerconn.go, legacy.go: how nodes find each other and connect.
//  4. bootstrap.go, admit.go, members.go, diskcheck.go: bootstrap and membership.
//  5. settings.go, gate.go, slots.go, notes.go: what members must agree on.
//  6. refusal.go: how a follower notices that the leader's process has died.
//  7. heartbeater.go, slowdisk.go, stalls.go: slow disks.
//  8. seed.go, recover.go, successor.go: a new cluster from old data.
//  9. status.go, ready.go, health.go, meter.go, operators.go, tunnel.go: what the admin and HTTP ports use.
//  10. raftlog.go: the log messages of package raft.
package cluster
