// Package sim is a deterministic simulation of a cluster, and consists only of tests. Each node runs the real
// Raft core (cluster/core), replicated state and shards. Everything else is simulated from one seed: a
// network that drops, delays, duplicates, reorders and partitions; disks that are slow or hang; crashes that lose or tear
// unsynced writes; pauses; leadership transfers; membership changes; and clients that remember their replies.
//
// It checks that no other client holds a key during a lease, that tokens increase, that a definite reply
// stays true, that all nodes have the same state at the same index, and that no submitted turn is forgotten.
// Grants must go on under any faults of one node or link (law_test.go), and with a minority of disks hung. Under a steady
// fault, leadership must settle, and testdata/leadership tells where it goes after each failure.
package sim
