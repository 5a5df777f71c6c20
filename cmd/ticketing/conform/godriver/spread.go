package main

import (
	"context"
	"maps"
	"slices"
	"strconv"
	"sync"
	"time"

	"ticketing.example/client"
)

// worker is a job of the form spread.
type worker struct {
	*client.Spread

	mu      sync.Mutex
	tokens  map[string]string // the token of each key's latest step
	failing []string          // the keys whose steps fail
	delay   time.Duration     // how long a failing step takes
}

// startWorker starts the job q as a worker. It reports when the worker has ended.
func (d *driver) startWorker(ctx context.Context, q *request) {
	d.mu.Lock()
	d.log = nil
	d.mu.Unlock()
	w := &worker{tokens: map[string]string{}}
	var err error
	if w.Spread, err = d.client.Spread(ctx, q.Keys, w.step, q.options()...); err != nil {
		d.report(q.ID, outcome(err))
		return
	}
	d.mu.Lock()
	d.workers[q.ID] = w
	d.mu.Unlock()
	go func() {
		w.Wait()
		d.report(q.ID, outcome(nil))
	}()
}

func (w *worker) step(_ context.Context, t *client.Ticket) error {
	w.mu.Lock()
	w.tokens[t.Key()] = strconv.FormatUint(t.Token(), 10)
	fails, delay := slices.Contains(w.failing, t.Key()), w.delay
	w.mu.Unlock()
	if fails {
		time.Sleep(delay)
		return errWork
	}
	return nil
}

// callWorker executes a request that names a worker.
func (d *driver) callWorker(w *worker, q *request) report {
	switch q.Do {
	case "status":
		d.mu.Lock()
		log := slices.Clone(d.log)
		d.mu.Unlock()
		w.mu.Lock()
		defer w.mu.Unlock()
		return report{Result: "ok", Leading: w.Leading(), Tokens: maps.Clone(w.tokens), Log: log}
	case "fail":
		w.mu.Lock()
		defer w.mu.Unlock()
		w.failing, w.delay = q.Keys, duration(*q.Wait)
		return report{Result: "ok"}
	case "close_candidate":
		return outcome(w.Close())
	}
	return report{Result: "unsupported"}
}
