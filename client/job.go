package client

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"time"
)

// jobForm is the call that runs a job.
type jobForm uint8

const (
	formDo jobForm = iota
	formHold
	formLead
)

// job is one run of work under its tickets (§9).
type job struct {
	ctx  context.Context // the caller's
	form jobForm
	all  Tickets

	awaited atomic.Bool // Close waits for it
	done    atomic.Bool // a keep of the work may have succeeded
	loss    error       // why the first ticket was lost before the work had ended, or nil
}

// jobs are those that run, so that Close can wait for cancelled work to return and release its keys (§9.5).
type jobs struct {
	mu      sync.Mutex
	running map[*job]struct{}
}

// beginJob must be followed by job.run.
func (c *Client) beginJob(ctx context.Context, form jobForm, all Tickets) *job {
	j := &job{ctx: ctx, form: form, all: all}
	for _, t := range all {
		t.job.Store(j)
	}
	c.jobs.mu.Lock()
	defer c.jobs.mu.Unlock()
	c.jobs.running[j] = struct{}{}
	return j
}

func (c *Client) endJob(j *job) {
	c.jobs.mu.Lock()
	defer c.jobs.mu.Unlock()
	delete(c.jobs.running, j)
	if j.awaited.Load() {
		c.endPending()
	}
}

// awaitCancelledJobs makes them part of what Close waits for.
func (c *Client) awaitCancelledJobs() {
	c.jobs.mu.Lock()
	defer c.jobs.mu.Unlock()
	for j := range c.jobs.running {
		if j.ctx.Err() != nil {
			j.awaited.Store(true)
			c.pending.Add(1)
		}
	}
}

// run runs work, and then releases the keys, or keeps them for so long after a success.
func (j *job) run(keep time.Duration, work func(context.Context) error) (err error) {
	first := j.all[0]
	defer first.c.endJob(j)
	succeeded := false // not after a panic
	defer func() {
		if !succeeded {
			keep = 0
		}
		failed := j.finish(keep)
		if failed == nil || j.form == formLead { // the lease ends a lead
			return
		}
		failed = &ReleaseError{Err: failed}
		first.c.log.Warn("ticketing: release failed", "key", first.key, "reason", failed)
		if err == nil {
			err = failed
		} else {
			err = errors.Join(err, failed)
		}
	}()
	if j.form == formHold {
		held := newHoldContext(j.ctx, first)
		defer held.cancel()
		err = work(held)
	} else {
		held, cancel := j.all.Context(j.ctx)
		defer cancel()
		err = work(held)
	}
	if j.loss = first.lost(); j.loss != nil && j.form == formHold {
		err = errors.Join(first.lossError(j.loss), err)
	}
	succeeded = err == nil
	return err
}

// finish sends the job's last requests. Renewals stop, whatever the answer.
func (j *job) finish(keep time.Duration) (failed error) {
	ctx := context.Background() // they have their own time, also when the caller's context is done
	switch first := j.all[0]; {
	case j.form == formHold && first.is(ticketKept):
		return nil
	case keep == 0:
		return j.all.Release(ctx)
	}
	for _, t := range j.all {
		t.endRenewals()
		if !t.unreleased() { // by the work
			failed = errors.Join(failed, t.Release(ctx))
			continue
		}
		left, err := t.keep(ctx, keep)
		if left > 0 {
			t.c.spawn(func() { _ = t.releaseAfter(ctx, left) }) // if the client is closed: the lease ends it
		}
		failed = errors.Join(failed, err)
	}
	return failed
}

// keepOf returns the time of the option Keep.
func keepOf(opts []Option) (keep time.Duration) {
	for _, o := range opts {
		if o.field == optionKeep {
			keep = o.value
		}
	}
	return keep
}
