package cluster

import (
	"sync"

	"go.etcd.io/raft/v3/raftpb"

	"ticketing.example/cluster/core"
	"ticketing.example/cluster/internal/transport"
	"ticketing.example/cluster/replica"
)

// maxMessages bounds the messages that wait for a pass. More are dropped: raft
// sends again what matters.
const maxMessages = 8192

// inbox is what came in since the last pass, from any goroutine.
type inbox struct {
	mu     sync.Mutex
	in     arrivals
	limit  int    // messages
	wake   func() // called when something is put in; nil: the node has ended
	called bool   // wake was called since the last take: one signal is enough
}

type arrivals struct {
	turns    []replica.Turn
	messages []*raftpb.Message
	calls    []func(*core.Core)
	wires    []*transport.Wire
}

func newInbox(wake func()) *inbox { return &inbox{wake: wake, limit: maxMessages} }

// signal wakes the node. The caller holds mu, so that the descriptor is not closed.
func (b *inbox) signal() {
	if !b.called && b.wake != nil {
		b.called = true
		b.wake()
	}
}

func (b *inbox) turn(t replica.Turn) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.in.turns = append(b.in.turns, t)
	b.signal()
}

// message reports whether there was room.
func (b *inbox) message(m *raftpb.Message) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	if len(b.in.messages) >= b.limit {
		return false
	}
	b.in.messages = append(b.in.messages, m)
	b.signal()
	return true
}

// call has f run on the core's goroutine.
func (b *inbox) call(f func(*core.Core)) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.in.calls = append(b.in.calls, f)
	b.signal()
}

// wire gives the node a connection.
func (b *inbox) wire(w *transport.Wire) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.wake == nil {
		w.Close()
		return
	}
	b.in.wires = append(b.in.wires, w)
	b.signal()
}

// takeWires returns the new connections alone.
func (b *inbox) takeWires() (wires []*transport.Wire) {
	b.mu.Lock()
	defer b.mu.Unlock()
	wires, b.in.wires = b.in.wires, nil
	return wires
}

// take returns what came in and leaves the memory of old for what comes.
func (b *inbox) take(old arrivals) arrivals {
	clear(old.turns)
	clear(old.messages)
	clear(old.calls)
	b.mu.Lock()
	defer b.mu.Unlock()
	b.called = false
	in := b.in
	b.in = arrivals{turns: old.turns[:0], messages: old.messages[:0], calls: old.calls[:0]}
	return in
}

// close ends the signals, before the descriptor is closed.
func (b *inbox) close() {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.wake = nil
	for _, w := range b.in.wires {
		w.Close()
	}
}
