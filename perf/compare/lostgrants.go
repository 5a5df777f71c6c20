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

// measureLostGrants reports the worst of several leader kills. The earlier binary, which
// cannot cancel, shows that grants do get lost.
func measureLostGrants(o *options) (all []finding, err error) {
	for _, c := range []struct {
		what, binary string
		kills        int
		bound        float64
	}{{"worst", o.binary, o.rounds, 2000}, {"the last release, worst", o.before, 2, 0}} {
		if c.binary == "" {
			continue
		}
		with, worst := *o, time.Duration(0)
		with.binary = c.binary
		for range c.kills {
			took, err := blockedAfterKill(&with)
			if err != nil {
				return nil, err
			}
			worst = max(worst, took)
		}
		all = append(all, finding{What: fmt.Sprintf("%s of %d kills, ms", c.what, c.kills), Value: spreadOf([]float64{1000 * worst.Seconds()}), Bound: c.bound})
	}
	return all, nil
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
func blockedAfterKill(o *options) (time.Duration, error) {
	const keys = 8
	d, err := deploy(o, 3)
	defer d.close()
	if err != nil {
		return 0, err
	}
	var deaf atomic.Bool
	locks, err := client.New(client.Config{
		Addrs: []string{d.nodes[0].Client, d.nodes[1].Client, d.nodes[2].Client},
		DialContext: func(ctx context.Context, network, addr string) (net.Conn, error) {
			conn, err := new(net.Dialer).DialContext(ctx, network, addr)
			if err == nil && addr == d.nodes[d.leader].Client {
				conn = deafConn{conn, &deaf}
			}
			return conn, err
		},
	})
	if err != nil {
		return 0, err
	}
	defer locks.Close()
	time.AfterFunc(400*time.Millisecond, func() { deaf.Store(true) })
	killed, began := make(chan struct{}), time.Now()
	time.AfterFunc(500*time.Millisecond, func() { d.nodes[d.leader].Kill(); close(killed) })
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
