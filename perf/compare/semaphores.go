package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"net"
	"sync/atomic"
	"time"

	"ticketing.example/client"
	"ticketing.example/internal/test/servertest"
)

// measureSemaphores uses jobs as long as a turn, 200 ms.
func measureSemaphores(o *options, out *figures) error {
	return o.withRig(func(r *rig) error {
		p, err := ticketing(usualLoops()).start(r)
		if err != nil {
			return err
		}
		far, err := r.connect(client.Config{DialContext: dialFar}, p)
		if err != nil {
			return err
		}
		plain, plainErr := jobRate(func(i int) error { return job(far, fmt.Sprint("plain-", i%32), o.slice) })
		limited, limitErr := jobRate(func(int) error { return job(far, "semaphore", o.slice, client.Limit(32)) })
		waiters, crowdErr := waitersPerCaller(p, far)
		out.note("jobs/s of 100 callers on Limit(32), relative to 32 plain keys", spreadOf(limited/plain)).atLeast(.95)
		out.note("500 callers on Limit(50), none refused: waiters per blocked caller", spreadOf(waiters)).atMost(1)
		return errors.Join(plainErr, limitErr, crowdErr)
	})
}

// job holds a key for a time.
func job(locks *client.Client, key string, d time.Duration, options ...client.Option) error {
	t, err := locks.Acquire(context.Background(), key, 0, options...)
	if err != nil {
		return err
	}
	time.Sleep(d)
	return t.Release(context.Background())
}

// jobRate times a whole number of waves of 32 jobs.
func jobRate(job func(caller int) error) (perSecond float64, err error) {
	const jobs = 20 * 32
	var done atomic.Int64
	began := time.Now()
	err = together(100, func(i int) (bool, error) {
		err, n := job(i), done.Add(1)
		if n == jobs {
			perSecond = jobs / time.Since(began).Seconds()
		}
		return n < jobs, err
	})
	return perSecond, err
}

// waitersPerCaller fails if a caller, or one on an unrelated key, is refused.
func waitersPerCaller(p *process, locks *client.Client) (float64, error) {
	const callers, limit = 500, 50
	counted, ended := make(chan struct{}), make(chan error)
	hold := func(context.Context, *client.Ticket) error { <-counted; return nil }
	go func() {
		ended <- together(callers, func(int) (bool, error) {
			return false, locks.Do(context.Background(), "crowded", 0, hold, client.Limit(limit))
		})
	}()
	waiters := func() float64 {
		m, _ := p.ReadMetrics()
		return m.Sum("ticketing_waiters") / (callers - limit)
	}
	servertest.Until(func() bool { return waiters() >= 1 })
	err := together(2, func(int) (bool, error) { return false, job(locks, "unrelated", 100*time.Millisecond) })
	each := waiters()
	close(counted)
	return each, errors.Join(err, <-ended)
}

// farConn adds a round trip of 10 ms by delaying each write, without blocking the writer.
type farConn struct {
	net.Conn
	written chan struct{} // closed when the last write has left
}

func dialFar(ctx context.Context, network, addr string) (net.Conn, error) {
	conn, err := new(net.Dialer).DialContext(ctx, network, addr)
	return &farConn{Conn: conn}, err
}

func (c *farConn) Write(b []byte) (int, error) {
	b, before, written := bytes.Clone(b), c.written, make(chan struct{})
	c.written = written
	time.AfterFunc(10*time.Millisecond, func() {
		if before != nil {
			<-before
		}
		_, _ = c.Conn.Write(b) // a broken connection shows in Read
		close(written)
	})
	return len(b), nil
}
