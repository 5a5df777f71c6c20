package client

// queue holds the calls that wait for a connection's writer goroutine. It is guarded by Client.mu. Releases go
// first, because they free keys. Calls whose caller has left (callDropped) are removed lazily.
type queue struct {
	releases     fifo // every call that is neither an acquire nor a cancel
	cancels      fifo
	acquires     fifo
	dropped      int     // upper bound on the entries in state callDropped
	nextDeadline instant // no entry's deadline is earlier; the constant never if the queue is empty

	holdCancels bool // cancels must wait, because they could overtake their acquires (channels.go)
	urgent      bool // releases may contain a lease extension, which must not be delayed for batching
}

func (q *queue) len() int { return q.releases.len() + q.cancels.len() + q.acquires.len() }

func (q *queue) fifos() [3]*fifo { return [...]*fifo{&q.releases, &q.cancels, &q.acquires} }

func (q *queue) hasNonAcquires() bool { return q.len() > q.acquires.len() }

func (q *queue) fifoOf(k *call) *fifo {
	switch k.kind {
	case kindAcquire:
		return &q.acquires
	case kindCancel:
		return &q.cancels
	}
	return &q.releases
}

func (q *queue) push(k *call) {
	q.fifoOf(k).push(k)
	q.nextDeadline = min(q.nextDeadline, k.deadline)
	q.urgent = q.urgent || k.kind == kindExtend
}

// pushFront returns calls to the front of the queue, in their order.
func (q *queue) pushFront(calls []*call) {
	for _, list := range q.fifos() {
		var ofList []*call
		for _, k := range calls {
			if q.fifoOf(k) == list {
				ofList = append(ofList, k)
				q.nextDeadline = min(q.nextDeadline, k.deadline)
				q.urgent = q.urgent || k.kind == kindExtend
			}
		}
		list.pushFront(ofList)
	}
}

// take moves up to n calls to batch, which must be empty.
func (q *queue) take(batch []*call, n int) []*call {
	batch = q.releases.take(batch, n)
	q.urgent = q.urgent && q.releases.len() > 0
	if !q.holdCancels {
		batch = q.cancels.take(batch, n-len(batch))
	}
	batch = q.acquires.take(batch, n-len(batch))
	if q.len() == 0 {
		q.dropped, q.nextDeadline = 0, never
	}
	return batch
}

// filter keeps the calls for which keep returns true, in order.
func (q *queue) filter(keep func(*call) bool) {
	q.nextDeadline, q.dropped = never, 0
	each := func(k *call) bool {
		if !keep(k) {
			return false
		}
		q.nextDeadline = min(q.nextDeadline, k.deadline)
		return true
	}
	q.releases.filter(each)
	q.cancels.filter(each)
	q.acquires.filter(each)
}

// fifo is a slice that is emptied from its front.
type fifo struct {
	items []*call
	head  int // items before it are nil
}

func (f *fifo) len() int { return len(f.items) - f.head }

func (f *fifo) push(k *call) {
	// Compact instead of growing if most of a full slice is consumed.
	if f.head > 32 && f.head*2 > len(f.items) && len(f.items) == cap(f.items) {
		n := copy(f.items, f.items[f.head:])
		clear(f.items[n:])
		f.items, f.head = f.items[:n], 0
	}
	f.items = append(f.items, k)
}

func (f *fifo) pushFront(calls []*call) {
	if len(calls) == 0 {
		return
	}
	if f.head < len(calls) {
		f.items = append(append(make([]*call, 0, len(calls)+f.len()), calls...), f.items[f.head:]...)
		f.head = 0
		return
	}
	f.head -= len(calls)
	copy(f.items[f.head:], calls)
}

func (f *fifo) take(dst []*call, n int) []*call {
	n = min(n, f.len())
	taken := f.items[f.head : f.head+n]
	dst = append(dst, taken...)
	clear(taken)
	f.head += n
	if f.head == len(f.items) {
		f.items, f.head = f.items[:0], 0
	}
	return dst
}

func (f *fifo) filter(keep func(*call) bool) {
	kept := f.items[:0]
	for _, k := range f.items[f.head:] {
		if keep(k) {
			kept = append(kept, k)
		}
	}
	clear(f.items[len(kept):])
	f.items, f.head = kept, 0
}
