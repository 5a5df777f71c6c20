package conform

import (
	"sync"
	"sync/atomic"

	"ticketing.example/client/scripted"
	"ticketing.example/codec"
)

// This file builds the orders that tell a scripted server how to treat requests.

// on applies order, a scripted server's reaction, to the requests with this op. Other requests, and the
// liveness probes and MAX_HOLD queries (both have token 0), are served normally.
func on(op codec.Op, order scripted.Order) scripted.Order {
	return scripted.Choose(func(f scripted.Frame) scripted.Order {
		if f.Op != op || f.ID == 0 && op != codec.OpAcquire {
			return scripted.Honest()
		}
		return order
	})
}

// once is like on, for only the first such request.
func once(op codec.Op, order scripted.Order) scripted.Order {
	var first sync.Once
	return on(op, scripted.Choose(func(scripted.Frame) scripted.Order {
		next := scripted.Honest()
		first.Do(func() { next = order })
		return next
	}))
}

// inSequence answers the first requests with op as orders prescribe, and all others like a real server.
func inSequence(op codec.Op, orders ...scripted.Order) scripted.Order {
	var asked atomic.Int64
	return on(op, scripted.Choose(func(scripted.Frame) scripted.Order {
		if n := int(asked.Add(1)); n <= len(orders) {
			return orders[n-1]
		}
		return scripted.Honest()
	}))
}
