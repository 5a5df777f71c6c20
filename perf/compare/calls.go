package main

import (
	"context"
	"crypto/rand"
	"fmt"
	"sync"
	"time"

	"ticketing.example/internal/test/servertest"
)

// pairFunc acquires a key, calls granted, and releases the key.
type pairFunc func(key string, granted func()) error

// callLoad drives a server with blocking calls, on a goroutine for each slot.
type callLoad struct {
	server *process
	cancel context.CancelFunc
	work   sync.WaitGroup
	turn   sync.RWMutex // held for writing between turns

	mu        sync.Mutex
	recording bool
	since     time.Time
	pairs     int64
	latency   histogram
	err       error
}

// newCallLoad calls connect for each connection, which must close when its context is done.
func newCallLoad(p *process, connections, depth int, connect func(context.Context) (pairFunc, error)) (*callLoad, error) {
	ctx, cancel := context.WithCancel(context.Background())
	l := &callLoad{server: p, cancel: cancel}
	l.turn.Lock()
	for i := range connections {
		pair, err := connect(ctx)
		if err != nil {
			l.close()
			return nil, fmt.Errorf("%s: connection %d: %w", p.name, i, err)
		}
		for range depth {
			l.work.Go(func() { l.pair(ctx, pair) })
		}
	}
	return l, nil
}

// pair takes and gives back, until the end.
func (l *callLoad) pair(ctx context.Context, pair pairFunc) {
	for ctx.Err() == nil {
		l.turn.RLock()
		key := rand.Text()[:keySize]
		start := time.Now()
		var took time.Duration
		err := pair(key, func() { took = time.Since(start) })
		l.mu.Lock()
		if err != nil && ctx.Err() == nil {
			l.err = err
		}
		if l.recording {
			l.pairs++
			if start.After(l.since) {
				l.latency.add(int64(took))
			}
		}
		l.mu.Unlock()
		l.turn.RUnlock()
	}
}

// run is load's.
func (l *callLoad) run(settle, d time.Duration) (slice, error) {
	l.since = time.Now()
	l.turn.Unlock()
	time.Sleep(settle)
	l.record(true)
	start := time.Now()
	m := slice{cpu: -l.server.CPU(), own: -ownCPU()}
	for patience := start.Add(servertest.Patience); ; { // a turn may be too short for it
		time.Sleep(d)
		if l.done() > 0 || time.Now().After(patience) {
			break
		}
	}
	m.wall = time.Since(start)
	m.cpu += l.server.CPU()
	m.own += ownCPU()
	l.record(false)
	l.turn.Lock()
	l.mu.Lock()
	defer l.mu.Unlock()
	m.pairs, l.pairs = l.pairs, 0
	if l.err == nil && m.pairs == 0 {
		l.err = fmt.Errorf("nothing done within %v", m.wall)
	}
	if l.err != nil {
		return slice{}, fmt.Errorf("%s: %w", l.server.name, l.err)
	}
	return m, nil
}

func (l *callLoad) record(on bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.recording = on
}

func (l *callLoad) done() int64 {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.pairs
}

func (l *callLoad) latencies() *histogram { return &l.latency }

// close is called between turns.
func (l *callLoad) close() {
	l.cancel()
	l.turn.Unlock()
	l.work.Wait()
}
