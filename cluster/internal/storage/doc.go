// Package storage owns CLUSTER_DATA_DIR: the write-ahead log, the snapshots and the node's identity.
// It knows no peers and starts no goroutine. Package cluster calls it.
//
// Read disk.go and identity.go first. tail.go and reopen.go distinguish a crash from damage, writeback.go makes up
// for a failed sync, staletail.go drops entries that a later leader has replaced, check.go reads without writing,
// and fill.go makes syncs cheaper. format1.go reads the oldest format, notes.go and maxhold.go keep facts beside the
// log, and replace.go swaps in the data of a new cluster.
package storage
