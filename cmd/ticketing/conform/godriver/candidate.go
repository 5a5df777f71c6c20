package main

import (
	"context"
	"os/signal"
	"slices"
	"syscall"

	"ticketing.example/client"
)

// startCandidate starts the job q as a candidate, which SIGTERM stops. It reports when the candidate has ended.
func (d *driver) startCandidate(ctx context.Context, q *request) {
	d.mu.Lock()
	d.log = nil
	d.mu.Unlock()
	ctx, stop := signal.NotifyContext(ctx, syscall.SIGTERM)
	candidate, err := d.client.Candidate(ctx, q.Keys[0], d.work(d.client, q), q.options()...)
	d.mu.Lock()
	d.candidates[q.ID] = candidate
	d.mu.Unlock()
	go func() {
		defer stop()
		if err == nil {
			candidate.Wait()
		}
		d.report(q.ID, outcome(err))
	}()
}

func (d *driver) candidate(id int) *client.Candidate {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.candidates[id]
}

func (d *driver) status(q *request) report {
	d.mu.Lock()
	defer d.mu.Unlock()
	ctx := d.contexts[q.Call]
	signalled := ctx != nil && ctx.Err() != nil
	return report{Result: "ok", Held: d.candidates[q.Call].IsLeader(), Log: slices.Clone(d.log), Signalled: &signalled}
}

// Write records one message of the log.
func (d *driver) Write(message []byte) (int, error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.log = append(d.log, string(message))
	return len(message), nil
}
