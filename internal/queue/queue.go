// Package queue has a queue in memory that is used again: in steady state nothing is
// allocated. It has no lock.
package queue

// maxIdleCapacity is how many items an empty queue may keep memory for.
const maxIdleCapacity = 1 << 16

// Queue is a ring that grows as needed. Its zero value is empty and ready.
type Queue[T any] struct {
	items []T // a power of two of them
	head  int // of the first
	count int
}

// Len returns how many items there are.
func (q *Queue[T]) Len() int { return q.count }

// At returns an item; 0 is the first. It is valid until the next Push or Pop.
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

// Pop removes the first item of a queue that is not empty.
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
