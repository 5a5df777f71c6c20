package main

import (
	"errors"
	"fmt"
	"slices"
	"time"
)

// This file runs a comparison. compete starts each contestant on a rig, and calls the contestants' loads in
// alternation. Each call yields a trial, and a contestant's trials form a series.

// load runs one trial against a server: it warms up, then measures for d. It sends nothing between trials.
type load func(warmup, d time.Duration) (*trial, error)

// trial is the result of one short measurement of one server.
type trial struct {
	wall         time.Duration
	cpu          time.Duration // CPU time of the server, or of a cluster's leader
	followersCPU time.Duration // CPU of the other nodes together
	pairs        int64         // acquire-release pairs; but hand-overs with contended keys, and requests under saturation
	latency      *histogram    // acquire latency

	unfairness float64 // most grants of any connection divided by the fewest; only with contended keys
	log        logWork // the leader's; only in the parts zones and zones-before
}

// reading is the totals of a load at one instant. A trial is the difference of two readings.
type reading struct {
	nanos int64 // of nanotime
	cpu   time.Duration
	pairs int64
}

// since returns the trial that lies between an earlier reading and r.
func (r reading) since(before reading) *trial {
	return &trial{wall: time.Duration(r.nanos - before.nanos), cpu: r.cpu - before.cpu, pairs: r.pairs - before.pairs}
}

// A metric extracts one value from a trial. Times are in µs.
type metric func(*trial) float64

func rate(t *trial) float64        { return float64(t.pairs) / t.wall.Seconds() }
func serverCPU(t *trial) float64   { return t.perPair(t.cpu) }
func followerCPU(t *trial) float64 { return t.perPair(t.followersCPU / 2) } // a cluster has two followers
func totalCPU(t *trial) float64    { return t.perPair(t.cpu + t.followersCPU) }
func p50(t *trial) float64         { return quantile(t.latency, .5) }

func (t *trial) perPair(d time.Duration) float64 { return micros(int64(d)) / float64(t.pairs) }

// rig owns the servers and connections of one measurement.
type rig struct {
	*options
	closers []func()
}

// withRig calls f, and then closes in reverse order what f has opened.
func (o *options) withRig(f func(*rig) error) error {
	r := &rig{options: o}
	defer func() {
		for _, closer := range slices.Backward(r.closers) {
			closer()
		}
	}()
	return f(r)
}

func (r *rig) onClose(f func()) { r.closers = append(r.closers, f) }

// contestant is one side of a comparison. It starts its servers, and returns the load that measures them.
type contestant func(*rig) (load, error)

// series is the trials of one contestant, one per round.
type series []*trial

// errDisturbed marks a trial in which a call has failed, usually because a busy machine has caused an election.
// Such a trial is discarded and repeated, at most maxRepeats times.
var errDisturbed = errors.New("the trial was disturbed")

const maxRepeats = 5

// compete runs o.rounds rounds of one trial per contestant, and does so o.starts times with fresh servers. The
// order is reversed every round, so that drift in the machine's speed affects all alike.
func compete(o *options, all ...contestant) ([]series, error) {
	results := make([]series, len(all))
	for range o.starts {
		err := o.withRig(func(r *rig) (err error) {
			loads, order := make([]load, len(all)), make([]int, len(all))
			for i, open := range all {
				if loads[i], err = open(r); err != nil {
					return err
				}
				order[i] = i
			}
			for range o.rounds {
				for _, i := range order {
					t, err := loads[i](o.warmup, o.duration)
					for again := maxRepeats; again > 0 && errors.Is(err, errDisturbed); again-- {
						o.logf("  repeating: %v", err)
						t, err = loads[i](o.warmup, o.duration)
					}
					if err != nil {
						return fmt.Errorf("contestant %d of %d: %w", i+1, len(all), err)
					}
					results[i] = append(results[i], t)
				}
				slices.Reverse(order)
			}
			return nil
		})
		if err != nil {
			return nil, err
		}
	}
	return results, nil
}

func (s series) of(m metric) spread {
	var values []float64
	for _, t := range s {
		values = append(values, m(t))
	}
	return spreadOf(values...)
}

// relativeTo returns the ratios of each trial's metric to that of base in the same round.
func (s series) relativeTo(base series, m metric) spread {
	var ratios []float64
	for i, t := range s {
		ratios = append(ratios, m(t)/m(base[i]))
	}
	return spreadOf(ratios...)
}

// latencyMillis returns a quantile of the acquire latency over all trials.
func (s series) latencyMillis(q float64) spread {
	all := newHistogram()
	for _, t := range s {
		all.Merge(t.latency)
	}
	return spreadOf(quantile(all, q) / 1000)
}
