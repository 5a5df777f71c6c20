package main

import (
	"cmp"
	"fmt"
	"math/rand/v2"
	"sync"
	"time"
)

// withArrivals adds an open loop to a load: calls of pair that begin at random times, each on a key of its own.
// A trial has the rate of that load, and the latency of these calls.
func withArrivals(beside load, perSecond float64, pair pairFunc) load {
	return func(warmup, d time.Duration) (*trial, error) {
		a := arrivals{pair: pair, latency: newHistogram()}
		var running sync.WaitGroup
		running.Go(func() { a.run(perSecond, warmup, d) })
		t, err := beside(warmup, d)
		running.Wait()
		if err != nil {
			return nil, err
		}
		if a.err != nil {
			return nil, fmt.Errorf("%w: %w", errDisturbed, a.err)
		}
		t.latency = a.latency
		return t, nil
	}
}

// arrivals are the random calls of one trial.
type arrivals struct {
	pair pairFunc

	mu      sync.Mutex
	latency *histogram
	err     error // of the first call that failed
}

// run returns when all calls have finished. It measures at least one.
func (a *arrivals) run(perSecond float64, warmup, d time.Duration) {
	var calls sync.WaitGroup
	began := time.Now()
	for due := time.Duration(0); due < warmup+d; {
		due += time.Duration(rand.ExpFloat64() / perSecond * float64(time.Second))
		time.Sleep(due - time.Since(began))
		measured := due >= warmup
		calls.Go(func() { a.call(measured) })
	}
	calls.Wait()
}

func (a *arrivals) call(measured bool) {
	var took int64
	sentAt := nanotime()
	err := a.pair(fmt.Sprintf("arrival-%016x", rand.Uint64()), func() { took = nanotime() - sentAt })
	a.mu.Lock()
	defer a.mu.Unlock()
	a.err = cmp.Or(a.err, err)
	if measured {
		record(a.latency, took)
	}
}
