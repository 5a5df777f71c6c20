// Package queue provides a FIFO queue that allocates nothing in steady state. It is not safe for concurrent use.
package queue

// maxIdleCapacity is the largest buffer, in items, that an empty queue retains.
const maxIdleCapacity = 1 << 16

// Queue is a ring buffer that grows as needed. Its zero value is an empty queue.
type Queue[T any] struct {
	items []T // the length is 0 or a power of two
	head  int // index of the oldest item
	count int
}

// Len returns the number of items.
func (q *Queue[T]) Len() int { return q.count }

// At returns a pointer to item i, where 0 is the oldest. It is valid until the next Push or Pop.
func (q *Queue[T]) At(i int) *T { return &q.items[(q.head+i)&(len(q.items)-1)] }

// Push appends an item.
func (q *Queue[T]) Push(item T) {
	if q.count == len(q.items) {
		grown := make([]T, max(16, 2*len(q.items)))
		n := copy(grown, q.items[q.head:])
		copy(grown[n:], q.items[:q.head])
		q.items, q.head = grown, 0
	}
	q.items[(q.head+q.count)&(len(q.items)-1)] = item
	q.count++
}

// Pop removes and returns the oldest item. The queue must not be empty.
func (q *Queue[T]) Pop() (item T) {
	var none T
	item, q.items[q.head] = q.items[q.head], none
	q.head = (q.head + 1) & (len(q.items) - 1)
	q.count--
	if q.count == 0 && len(q.items) > maxIdleCapacity {
		*q = Queue[T]{}
	}
	return item
}
