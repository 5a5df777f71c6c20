package chaos

import (
	"context"
	"errors"
	"fmt"
	"time"

	"ticketing.example/client"
	"ticketing.example/internal/test/chaos/history"
)

// In a run with Config.Callers, each worker is an application: it holds a lock for seconds,
// through the Go client or over HTTP, and believes what it is told.

const (
	callerKeys  = 24  // about one per worker, so that some are contended and most are held
	storedLease = 300 // seconds: STATE_DIR stores it with its key
)

// A job is one hold of a caller. Claim.To is how long the lock is valid, as far as it knows now.
type job struct {
	*worker
	*history.Claim
	node *node // for HTTP; requests to several nodes have no order
}

func (j *job) now() history.Instant { return j.load.clock.now() }

func (j *job) note(what string, err error) {
	j.Told = append(j.Told, fmt.Sprintf("%.3f %s: %v", time.Duration(j.now()).Seconds(), what, err))
}

// runJob takes any kind of hold, extends it, and ends it in any way.
func (w *worker) runJob(ctx context.Context) {
	op := w.drawMixed(w.random.IntN(callerKeys), callerKeys)
	op.Lease, op.Wait = uint8(w.seconds(3, 6)), 3
	j := &job{w, &history.Claim{Key: op.Key, Limit: op.Limit}, w.load.nodes[w.random.IntN(len(w.load.nodes))]}
	if w.id%2 == 0 {
		j.withLibrary(ctx, &op)
	} else {
		j.overHTTP(ctx, &op)
	}
	if j.Token != 0 {
		w.claims = append(w.claims, j.Claim)
	}
	w.pause(100 * time.Millisecond)
}

func (j *job) withLibrary(ctx context.Context, op *history.Op) {
	t, err := j.call(ctx, op)
	if err != nil {
		return
	}
	j.Token, j.From, j.To = t.Token(), j.now(), j.load.clock.at(t.Deadline())
	ctx = context.WithoutCancel(ctx)
	j.note("auto-extend", t.AutoExtend(ctx))
	for range j.random.IntN(100) {
		time.Sleep(50 * time.Millisecond)
		until := j.load.clock.at(t.Deadline())
		j.Denied = until < j.To.Add(-time.Second) // only "not held" shortens it; the rest is the conversion between clocks
		if j.To = until; j.Denied || j.now() >= j.To {
			break
		}
	}
	if j.now() < j.To && j.random.IntN(3) == 0 {
		err := t.Keep(ctx, storedLease*time.Second)
		j.note("keep", err)
		j.Denied = errors.Is(err, client.ErrNotHeld) && j.now() < j.To
		j.To = j.load.clock.at(t.Deadline())
		j.pause(10 * time.Second) // beyond the lease that a late renewal would leave
	} else {
		j.end(func() error { return t.Release(ctx) })
	}
	j.end(func() error { return j.client.ReleaseSet(ctx, t.Keys(), j.Token) })
}

func (j *job) overHTTP(ctx context.Context, op *history.Op) {
	asked := j.now()
	granted, err := j.node.post(ctx, "acquire", newRequest(op.Key, op.Limit, 0, int(op.Lease), int(op.Wait)))
	if err != nil {
		return
	}
	j.Token, j.From, j.To = granted.Token, j.now(), asked.Add(granted.valid())
	ctx = context.WithoutCancel(ctx)
	for range j.random.IntN(6) {
		j.pause(1500 * time.Millisecond)
		if asked = j.now(); asked >= j.To {
			break
		}
		seconds := []int{2, 4, 6, 6, storedLease}[j.random.IntN(5)]
		j.To = min(j.To, asked.Add(time.Duration(seconds)*time.Second))
		extended, err := j.node.post(ctx, "extend", newRequest(op.Key, op.Limit, j.Token, seconds, 0))
		if j.note(fmt.Sprint("HTTP extend by ", seconds), err); err == nil {
			j.To = asked.Add(extended.valid())
		}
		j.Denied = j.Denied || errors.Is(err, client.ErrNotHeld) && j.now() < j.To
	}
	j.end(func() error {
		_, err := j.node.post(ctx, "release", newRequest(op.Key, 1, j.Token, 0, 0))
		return err
	})
}

// end gives the hold up, or has an operator free it, and repeats the release until it is answered.
func (j *job) end(release func() error) {
	valid := j.To
	if j.To = min(j.To, j.now()); j.To < valid && j.random.IntN(4) == 0 {
		valid = 0
		for _, n := range j.load.nodes {
			j.note("free at "+n.Name, n.free(j.Key, j.Token))
		}
	}
	for range 60 {
		err := release()
		j.note("release", err)
		notHeld := errors.Is(err, client.ErrNotHeld)
		if call, ok := errors.AsType[*client.CallError](err); ok && call.Retried || j.load.crashed.Load() > int64(j.From.Add(-time.Second)) {
			valid = 0 // the first copy may have released it, or the server has forgotten it (protocol §3.11)
		}
		if j.Denied = j.Denied || notHeld && j.now() < valid; err == nil || notHeld {
			return
		}
		valid = 0
		time.Sleep(500 * time.Millisecond)
	}
}

// claims returns the holds of all callers. The workers must have ended.
func (l *load) claims() (all []*history.Claim) {
	for _, w := range l.workers {
		all = append(all, w.claims...)
	}
	return all
}
