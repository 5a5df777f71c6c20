package main

import (
	"errors"
	"fmt"
	"slices"
	"time"
)

// load drives a server for one turn: it warms up for settle, then measures for d. Between
// turns it sends nothing.
type load func(warmup, d time.Duration) (*trial, error)

// trial is what one turn has measured.
type trial struct {
	wall      time.Duration
	cpu       time.Duration // of the server, or of a cluster's leader
	followers time.Duration // CPU of the other nodes together
	pairs     int64         // acquires with their releases; hand-overs where the generator contends for keys
	latency   *histogram    // of acquires

	unfairness float64 // with contended keys: grants of the connection with most, divided by the fewest
}

// A metric is one value of a turn. Times are in µs.
type metric func(*trial) float64

func rate(t *trial) float64        { return float64(t.pairs) / t.wall.Seconds() }
func serverCPU(t *trial) float64   { return t.perPair(t.cpu) }
func followerCPU(t *trial) float64 { return t.perPair(t.followers / 2) }
func totalCPU(t *trial) float64    { return t.perPair(t.cpu + t.followers) }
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

// contestant starts its servers, and returns the load on them.
type contestant func(*rig) (load, error)

// series is the turns of one contestant, one for each round.
type series []*trial

// errDisturbed marks a turn that is repeated: a busy machine makes any cluster elect a new leader.
var errDisturbed = errors.New("the turn was disturbed")

// compete starts all contestants and gives them turns, in an order that is reversed each round.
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
					for again := 5; again > 0 && errors.Is(err, errDisturbed); again-- {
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

// relativeTo divides each turn by that of base in the same round.
func (s series) relativeTo(base series, m metric) spread {
	var ratios []float64
	for i, t := range s {
		ratios = append(ratios, m(t)/m(base[i]))
	}
	return spreadOf(ratios...)
}

// latencyMillis is a quantile of the acquires of all turns.
func (s series) latencyMillis(q float64) spread {
	all := newHistogram()
	for _, t := range s {
		all.Merge(t.latency)
	}
	return spreadOf(quantile(all, q) / 1000)
}
