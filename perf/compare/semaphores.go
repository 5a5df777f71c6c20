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
func measureSemaphores(o *options) ([]finding, error) {
	d, err := deploy(o, 1)
	defer d.close()
	if err != nil {
		return nil, err
	}
	far, err := client.New(client.Config{Addrs: []string{d.nodes[0].Client}, DialContext: dialFar})
	if err != nil {
		return nil, err
	}
	defer far.Close()
	plain, plainErr := jobRate(func(i int) error { return job(far, fmt.Sprint("plain-", i%32), o.slice) })
	limited, limitErr := jobRate(func(int) error { return job(far, "semaphore", o.slice, client.Limit(32)) })
	waiters, crowdErr := waitersPerCaller(d)
	return []finding{
		{What: "jobs/s of 100 callers on 32 plain keys", Value: spreadOf([]float64{plain})},
		{What: "on `Limit(32)`, relative to that", Value: spreadOf([]float64{limited / plain}), Bound: 0.95, Least: true},
		{What: "500 callers on `Limit(50)`, none refused: waiters per blocked caller", Value: spreadOf([]float64{waiters}), Bound: 1},
	}, errors.Join(plainErr, limitErr, crowdErr)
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
func waitersPerCaller(d *deployment) (float64, error) {
	const callers, limit = 500, 50
	counted, ended := make(chan struct{}), make(chan error)
	hold := func(context.Context, *client.Ticket) error { <-counted; return nil }
	go func() {
		ended <- together(callers, func(int) (bool, error) {
			return false, d.locks.Do(context.Background(), "crowded", 0, hold, client.Limit(limit))
		})
	}()
	waiters := func() float64 {
		m, _ := d.nodes[0].ReadMetrics()
		return m.Sum("ticketing_waiters") / (callers - limit)
	}
	servertest.Until(func() bool { return waiters() >= 1 })
	err := together(2, func(int) (bool, error) { return false, job(d.locks, "unrelated", 100*time.Millisecond) })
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
