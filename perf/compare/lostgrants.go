package main

import (
	"context"
	"fmt"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"ticketing.example/client"
	"ticketing.example/internal/test/servertest"
)

// measureLostGrants reports the worst of several leader kills.
func measureLostGrants(o *options, out *figures) error {
	var worst time.Duration
	for range o.rounds {
		err := o.withRig(func(r *rig) error {
			took, err := blockedAfterKill(r)
			worst = max(worst, took)
			return err
		})
		if err != nil {
			return err
		}
	}
	out.note("until keys with a lost grant are granted again, ms", spreadOf(1000*worst.Seconds())).atMost(2000)
	return nil
}

// deafConn loses what it reads once deaf is set. So the last grant of each key is committed and
// never seen, which a kill alone causes only by chance.
type deafConn struct {
	net.Conn
	deaf *atomic.Bool
}

func (c deafConn) Read(b []byte) (int, error) {
	for {
		if n, err := c.Conn.Read(b); err != nil || !c.deaf.Load() {
			return n, err
		}
	}
}

// blockedAfterKill is the time from the new leader's first grant until it has granted each of
// 8 contended keys. One more caller takes fresh keys, in case all 8 are blocked.
func blockedAfterKill(r *rig) (time.Duration, error) {
	const keys = 8
	c, err := r.startCluster(r.binary)
	if err != nil {
		return 0, err
	}
	var deaf atomic.Bool
	locks, err := r.connect(client.Config{DialContext: func(ctx context.Context, network, addr string) (net.Conn, error) {
		conn, err := new(net.Dialer).DialContext(ctx, network, addr)
		if err == nil && addr == c.leader.Client {
			conn = deafConn{conn, &deaf}
		}
		return conn, err
	}}, c.nodes...)
	if err != nil {
		return 0, err
	}
	time.AfterFunc(400*time.Millisecond, func() { deaf.Store(true) })
	killed, began := make(chan struct{}), time.Now()
	time.AfterFunc(500*time.Millisecond, func() { c.leader.Kill(); close(killed) })
	var mu sync.Mutex
	var first, last time.Time
	err = together(4*keys+1, func(i int) (bool, error) {
		key, afterKill := fmt.Sprint("key-", i%keys), false
		if i == 0 {
			key = fmt.Sprint("fresh-", time.Now().UnixNano())
		}
		select {
		case <-killed:
			afterKill = true
		default:
		}
		err := job(locks, key, 0, client.Lease(5*time.Second))
		if (err != nil || !afterKill) && time.Since(began) < servertest.Patience {
			return true, nil
		}
		mu.Lock()
		defer mu.Unlock()
		if last = time.Now(); first.IsZero() {
			first = last
		}
		return false, err
	})
	return last.Sub(first), err
}
