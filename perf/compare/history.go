package main

import (
	"context"
	"time"
)

// measureHistory compares a server that records history with one that does not.
func measureHistory(o *options) ([]finding, error) {
	var all []finding
	for _, load := range []struct {
		what string
		workload
	}{
		{"CPU per pair, 16×64", workload{connections: 16, depth: 64, lease: 250}},
		{"CPU per hand-over, 16×64 on 16 keys", workload{connections: 16, depth: 64, lease: 250, wait: 255, contended: 16}},
	} {
		f, err := race(o, load.workload, ticketing(1, "HISTORY=false"), ticketing(1))
		if err != nil {
			return nil, err
		}
		all = append(all, finding{What: load.what, Value: f[1].Ratio, Bound: 1.03})
	}
	if o.quick {
		return all, nil
	}
	without, err := residentAfterExpiries(o, "HISTORY=false")
	if err != nil {
		return nil, err
	}
	with, err := residentAfterExpiries(o, "HISTORY=true")
	return append(all, finding{What: "added RSS, MB", Value: spreadOf([]float64{float64(with-without) / 1e6}), Bound: 16}), err
}

// residentAfterExpiries fills the history three times with the longest keys and names, all different.
func residentAfterExpiries(o *options, setting string) (int64, error) {
	p, err := startGateway(o, setting)
	if err != nil {
		return 0, err
	}
	defer p.stop()
	ctx, hangUp := context.WithCancel(context.Background())
	defer hangUp()
	c, err := dialHTTP(ctx, p.Client)
	for i := 0; i < 36_000 && err == nil; i++ {
		_, err = c.post("/v1/acquire", `{"key":"%0128d","name":"%096d","lease_seconds":1}`, i, i)
	}
	return p.settled(2 * time.Second), err
}
