package main

import (
	"context"
	"errors"
	"strconv"
	"time"

	"ticketing.example/client"
)

// differences are the Go client's deviations from the rules for jobs (docs/reference/client-rules.md §9.8).
var differences = []string{"held_after_keep"}

var errWork = errors.New("the work has failed")

// job runs work under a lock, through the client API that q.Form names.
func (d *driver) job(ctx context.Context, c *client.Client, q *request) report {
	work := d.work(c, q)
	switch q.Form {
	case "lead":
		return outcome(c.Lead(ctx, q.Keys[0], work, q.options()...))
	case "try_hold":
		ran, err := c.TryHoldSet(ctx, q.Keys, work, q.options()...)
		if !ran && err == nil {
			return report{Result: "skipped"}
		}
		return outcome(err)
	}
	return outcome(c.HoldSet(ctx, q.Keys, work, q.options()...))
}

// work returns the work of the job q. It executes the steps that the conformance suite sends, and reports each,
// until a step ends it.
func (d *driver) work(c *client.Client, q *request) func(context.Context, *client.Ticket) error {
	d.mu.Lock()
	steps := d.steps[q.ID]
	d.mu.Unlock()
	run := 0 // how often the client has started the work
	return func(ctx context.Context, t *client.Ticket) error {
		d.mu.Lock()
		d.contexts[q.ID] = ctx
		d.mu.Unlock()
		for run++; ; {
			switch step := <-steps; step.Step {
			case "return":
				return nil
			case "fail":
				return errWork
			case "stop":
				return ctx.Err()
			case "cancel":
				d.candidate(q.ID).Stop()
				d.report(step.ID, report{Result: "ok"})
			default:
				r := step.runStep(ctx, c, t)
				r.Run = run
				d.report(step.ID, r)
			}
		}
	}
}

func (q *request) runStep(ctx context.Context, c *client.Client, t *client.Ticket) report {
	var err error
	switch q.Step {
	case "look": // report the lock's state, and whether the work was told to stop
		r := report{Result: "ok", Token: strconv.FormatUint(t.Token(), 10), Held: t.Held()}
		select {
		case <-ctx.Done():
			r.Told = 1
		default:
		}
		return r
	case "slot":
		return slotOf(t)
	case "keep":
		err = t.Keep(context.Background(), duration(q.Keep))
	case "release":
		err = t.Release(context.Background())
	case "sleep":
		time.Sleep(duration(*q.Wait))
	case "hold":
		err = c.HoldSet(ctx, q.Keys, func(context.Context, *client.Ticket) error { return nil }, client.Wait(duration(*q.Wait)))
	}
	if err != nil {
		return failed(err)
	}
	return report{Result: "ok"}
}

// outcome reports how a job has ended.
func outcome(err error) report {
	if err == nil {
		return report{Result: "ok"}
	}
	r := failed(err)
	switch _, unreleased := errors.AsType[*client.ReleaseError](err); {
	case errors.Is(err, errWork):
		r.Result = "failed"
	case errors.Is(err, client.ErrLeaseExpired):
		r.Result = "expired"
	case errors.Is(err, context.Canceled):
		r.Result = "cancelled"
	case unreleased:
		r.Result = "release_failed"
	}
	return r
}
