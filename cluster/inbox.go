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
	mu       sync.Mutex
	pending  arrivals
	limit    int    // messages
	wake     func() // signaled when something is put in; nil: the node has ended
	signaled bool   // wake was called since the last take: one signal is enough
}

type arrivals struct {
	turns    []replica.Turn
	messages []*raftpb.Message
	calls    []func(*core.Core)
	conns    []*transport.PeerConn
}

func newInbox(wake func()) *inbox { return &inbox{wake: wake, limit: maxMessages} }

// signal wakes the node. The caller holds mu, so that the descriptor is not closed.
func (b *inbox) signal() {
	if !b.signaled && b.wake != nil {
		b.signaled = true
		b.wake()
	}
}

func (b *inbox) addTurn(t replica.Turn) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.pending.turns = append(b.pending.turns, t)
	b.signal()
}

// addMessage reports whether there was room.
func (b *inbox) addMessage(m *raftpb.Message) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	if len(b.pending.messages) >= b.limit {
		return false
	}
	b.pending.messages = append(b.pending.messages, m)
	b.signal()
	return true
}

// call has f run on the core's goroutine.
func (b *inbox) call(f func(*core.Core)) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.pending.calls = append(b.pending.calls, f)
	b.signal()
}

// addConn gives the node a connection.
func (b *inbox) addConn(w *transport.PeerConn) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.wake == nil {
		w.Close()
		return
	}
	b.pending.conns = append(b.pending.conns, w)
	b.signal()
}

// takeConns returns the new connections alone.
func (b *inbox) takeConns() (conns []*transport.PeerConn) {
	b.mu.Lock()
	defer b.mu.Unlock()
	conns, b.pending.conns = b.pending.conns, nil
	return conns
}

// take returns what came in and leaves the memory of old for what comes.
func (b *inbox) take(old arrivals) arrivals {
	clear(old.turns)
	clear(old.messages)
	clear(old.calls)
	b.mu.Lock()
	defer b.mu.Unlock()
	b.signaled = false
	in := b.pending
	b.pending = arrivals{turns: old.turns[:0], messages: old.messages[:0], calls: old.calls[:0]}
	return in
}

// close ends the signals, before the descriptor is closed.
func (b *inbox) close() {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.wake = nil
	for _, w := range b.pending.conns {
		w.Close()
	}
}
