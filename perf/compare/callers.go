package main

import (
	"cmp"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"ticketing.example/internal/test/servertest"
)

// This file generates load through client libraries.

// pairFunc acquires a key, calls granted, and releases the key.
type pairFunc func(key string, granted func()) error

// runConcurrently runs call on one goroutine per caller, waits for all, and returns one of their errors.
func runConcurrently(callers int, call func(caller int) error) error {
	var all sync.WaitGroup
	errs := make([]error, callers)
	for i := range callers {
		all.Go(func() { errs[i] = call(i) })
	}
	all.Wait()
	return cmp.Or(errs...)
}

// callers returns a load of count goroutines on the given number of keys. Each goroutine gets its own pairFunc
// from newPair, and calls it in a loop. Trials include the CPU time of server, unless it is nil.
func callers(server *process, count, keys int, newPair func() (pairFunc, error)) (load, error) {
	all := make([]caller, count)
	for i := range all {
		pair, err := newPair()
		if err != nil {
			return nil, err
		}
		all[i] = caller{pair: pair, key: fmt.Sprintf("compareCallerKey%08d", i%keys)} // valid base64 of keySize bytes
	}
	cpu := func() time.Duration { return 0 }
	if server != nil {
		cpu = server.CPU
	}
	return func(warmup, d time.Duration) (*trial, error) {
		var p progress
		failed := make(chan error, 1)
		go func() { failed <- runConcurrently(count, func(i int) error { return all[i].run(&p) }) }()
		time.Sleep(warmup)
		p.recording.Store(true)
		before := reading{nanos: nanotime(), cpu: cpu(), pairs: p.pairs.Load()}
		time.Sleep(d)
		servertest.Until(func() bool { return p.pairs.Load() > before.pairs || p.over.Load() }) // a busy machine needs longer
		after := reading{pairs: p.pairs.Load(), nanos: nanotime(), cpu: cpu()}
		p.over.Store(true)
		select {
		case err := <-failed:
			if err != nil {
				return nil, fmt.Errorf("%w: %w", errDisturbed, err)
			}
		case <-time.After(servertest.Timeout):
			return nil, fmt.Errorf("a caller still waits %v after its trial", servertest.Timeout)
		}
		t := after.since(before)
		t.latency = newHistogram()
		for i := range all {
			t.latency.Merge(all[i].latency)
		}
		return t, nil
	}, nil
}

// progress is the state that the callers of one trial share.
type progress struct {
	recording, over atomic.Bool
	pairs           atomic.Int64
}

type caller struct {
	pair    pairFunc
	key     string
	latency *histogram
}

// run repeats the pair until the trial is over. It also records an acquire that is granted only afterwards,
// because an unfair lock starves some callers until then.
func (c *caller) run(p *progress) error {
	c.latency = newHistogram()
	var sentAt int64
	granted := func() {
		if p.recording.Load() {
			record(c.latency, nanotime()-sentAt)
		}
	}
	for !p.over.Load() {
		sentAt = nanotime()
		if err := c.pair(c.key, granted); err != nil {
			p.over.Store(true)
			return err
		}
		p.pairs.Add(1)
	}
	return nil
}
