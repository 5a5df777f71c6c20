package shard

import "ticketing.example/internal/replica"

// refs stores values that contain pointers, so that the items of pointer-free slabs can refer to them by
// index. Indexes start at 1. The zero value is ready to use.
type refs[T any] struct {
	items []T
	free  []uint32
}

// maxRetainedRefs is the largest table that keeps its memory when it becomes empty.
const maxRetainedRefs = 4096

func (r *refs[T]) add(item T) uint32 {
	last := len(r.free) - 1
	if last < 0 {
		r.items = append(r.items, item)
		return uint32(len(r.items))
	}
	n := r.free[last]
	r.free = r.free[:last]
	r.items[n-1] = item
	return n
}

func (r *refs[T]) at(n uint32) *T { return &r.items[n-1] }

func (r *refs[T]) len() int { return len(r.items) - len(r.free) }

func (r *refs[T]) remove(n uint32) {
	var none T
	r.items[n-1] = none
	r.free = append(r.free, n)
	if len(r.items) > maxRetainedRefs && r.len() == 0 {
		*r = refs[T]{}
	}
}

// clients has the reference-counted client identities of holders and waiters. Index 0 is the anonymous client.
type clients struct {
	refs[clientRef]
	// recent caches indexes by the first byte of the client id. A miss only costs a duplicate item, so no map
	// is needed.
	recent [256]uint32
}

type clientRef struct {
	client   replica.Client
	refCount uint32
}

func (c *clients) retain(client replica.Client) uint32 {
	if client == "" {
		return 0
	}
	return c.intern(client)
}

func (c *clients) intern(client replica.Client) uint32 {
	n := &c.recent[client[0]]
	if *n == 0 || int(*n) > len(c.items) || c.at(*n).client != client {
		*n = c.add(clientRef{client: client})
	}
	c.at(*n).refCount++
	return *n
}

func (c *clients) release(n uint32) {
	if n == 0 {
		return
	}
	c.at(n).refCount--
	if c.at(n).refCount == 0 {
		c.remove(n)
	}
}

func (c *clients) get(n uint32) replica.Client {
	if n == 0 {
		return ""
	}
	return c.at(n).client
}
