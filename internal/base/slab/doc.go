// Package slab is an allocator for items of one type that are addressed by index instead of by pointer, so
// that the garbage collector has nothing to scan even with millions of them.
//
// Memory comes in chunks of [ChunkItems], which are allocated on demand and released when they become empty.
// The package starts no goroutine and takes no lock: a slab belongs to one goroutine.
//
// The timing wheel (package lease) keeps its timers in a slab, and package shard its entries, waiters and long keys.
//
// With the build tag "debug", freed items are poisoned, [Slab.At] panics on a free index, and so does a slab
// whose item type holds pointers.
package slab
