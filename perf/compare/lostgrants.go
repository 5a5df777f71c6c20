package main

import (
	"fmt"
	"sync"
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
	}{{"worst", o.binary, o.rounds, 2000}, {"the last release, worst", o.before, 3, 0}} {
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

// blockedAfterKill is the time from the new leader's first grant until it has granted each of
// 8 contended keys. One more caller takes fresh keys, in case all 8 are blocked.
func blockedAfterKill(o *options) (time.Duration, error) {
	const keys = 8
	d, err := deploy(o, 3)
	defer d.close()
	if err != nil {
		return 0, err
	}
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
		err := job(d.locks, key, 0, client.Lease(5*time.Second))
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
