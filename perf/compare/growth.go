package main

import (
	"fmt"
	"slices"
	"time"
)

// after returns a generator on a server that prepare has filled.
func after(prepare func(*rig, *process, subject) error, w workload) contestant {
	return func(r *rig) (load, error) {
		s := ticketing(1, roomy...)
		p, err := s.start(r)
		if err == nil {
			err = prepare(r, p, s)
		}
		if err != nil {
			return nil, err
		}
		return r.generate(p, s, w)
	}
}

// measureGrowth compares the cost of a pair on a full server with that on a nearly empty one.
func measureGrowth(o *options, out *figures) error {
	keys, connections, w := o.size(1_000_000, 100_000), o.size(8000, 1000), pipelined.work()
	all, err := compete(o,
		after(func(_ *rig, p *process, s subject) error { return fill(p, s, 1000, 250) }, w),
		after(func(_ *rig, p *process, s subject) error { return fill(p, s, keys, 250) }, w),
		after(func(r *rig, p *process, _ subject) error { return r.dialIdle(p, connections) }, w))
	if err == nil {
		out.note("CPU per pair with "+thousands(keys)+" held keys, relative to 1,000", all[1].relativeTo(all[0], serverCPU)).atMost(1.2)
		out.note("CPU per pair with "+thousands(connections)+" idle connections, relative to none", all[2].relativeTo(all[0], serverCPU)).atMost(1.2)
	}
	return err
}

// measureSweep lets very many leases expire that no client waits for, and measures until they are gone.
// The turns are short, so that the server without them feels the same disturbances of the machine.
func measureSweep(o *options, out *figures) error {
	const sweepEvery, sweepTime = 5 * time.Second, 3 * time.Second
	keys, leaseSeconds, probe := o.size(1_000_000, 50_000), o.size(8, 1), shape{16, 1}.work()
	short := *o
	short.starts, short.settle, short.slice = 1, 2*time.Millisecond, 48*time.Millisecond
	short.rounds = int((time.Duration(leaseSeconds)*time.Second + sweepEvery + sweepTime) / (2 * (short.settle + short.slice)))
	var left int
	all, err := compete(&short, ticketing(1, roomy...).under(probe), after(func(r *rig, p *process, s subject) error {
		r.onClose(func() { left = p.gauge("keys") })
		return fill(p, s, keys, uint8(leaseSeconds))
	}, probe))
	if err != nil {
		return err
	}
	if left > probe.connections {
		return fmt.Errorf("%d of %d keys were not swept", left, keys)
	}
	without := longestAcquire(all[0])
	out.note("longest acquire without a sweep, µs", spreadOf(without))
	out.note("longest acquire while "+thousands(keys)+" keys are swept, µs", spreadOf(longestAcquire(all[1]))).atMost(without + 2000)
	return nil
}

// longestAcquire leaves out the four worst turns: the machine has hiccups of its own.
func longestAcquire(s series) float64 {
	var all []int64
	for _, t := range s {
		all = append(all, t.latency.max)
	}
	slices.Sort(all)
	return micros(all[max(0, len(all)-5)])
}
