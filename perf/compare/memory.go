package main

import (
	"fmt"
	"time"

	"github.com/dustin/go-humanize"
	"golang.org/x/sys/unix"
)

// measureMemory measures resident bytes per held lock, idle connection and waiter. Each gets a fresh server
// process, because memory freed by one measurement would hide the allocations of the next.
func measureMemory(o *options, out *figures) error {
	const keys = 16                                                    // the waiters' keys
	connections, waiters := o.size(8000, 1000), o.size(40_960, 10_240) // full run, quick run
	ours := ticketing(1, highLimits...)
	names := map[string]string{ours.id: "Ticketing", redisSetDel.id: "Redis"}
	for _, s := range o.installed(ours, redisSetDel) {
		name := names[s.id]
		lock, err := bytesPerLock(o, s)
		if err != nil {
			return err
		}
		connection, err := bytesPerItem(o, s, connections, func(r *rig, p *process) error { return r.dialIdle(p, connections) })
		if err != nil {
			return err
		}
		perLock := out.cell("held lock, of "+humanize.Comma(int64(o.lockCount())), name, spreadOf(lock))
		perConnection := out.cell("idle connection, of "+humanize.Comma(int64(connections)), name, spreadOf(connection))
		// Only Ticketing has targets and a measurement of waiters.
		if s.id != ours.id {
			continue
		}
		perLock.atMost(105)
		perConnection.atMost(800)
		w := workload{connections: 64, depth: waiters / 64, task: parking, wait: 255, lease: 250, contended: keys, fill: keys}
		waiter, err := bytesPerItem(o, s, waiters-keys, func(r *rig, p *process) error { // one acquire per key is granted
			g, err := newGenerator(p, s.proto(), w)
			if err != nil {
				return err
			}
			r.onClose(g.close)
			if err := g.acquireAll(); err != nil {
				return err
			}
			return awaitWaiters(p, waiters-keys)
		})
		if err != nil {
			return err
		}
		out.cell("waiter, of "+humanize.Comma(int64(waiters)), name, spreadOf(waiter)).atMost(220)
	}
	return nil
}

func (o *options) lockCount() int { return o.size(1_000_000, 100_000) }

func bytesPerLock(o *options, s subject) (float64, error) {
	return bytesPerItem(o, s, o.lockCount(), func(_ *rig, p *process) error { return fill(p, s, o.lockCount(), 250) })
}

// bytesPerItem starts a server, calls add to create the given number of items, and returns the growth in RSS
// per item.
func bytesPerItem(o *options, s subject, items int, add func(*rig, *process) error) (each float64, err error) {
	// The RSS must be stable this long: Ticketing returns a burst's memory to the OS after one idle second.
	stableFor := time.Duration(o.size(1500, 200)) * time.Millisecond
	err = o.withRig(func(r *rig) error {
		p, err := s.start(r)
		if err != nil {
			return err
		}
		// Warm up first: the first requests page in parts of the binary, which must not count.
		err = o.withRig(func(r *rig) error {
			warmUp, err := r.generate(p, s, shape{16, 1}.work())
			if err == nil {
				_, err = warmUp(0, 20*time.Millisecond)
			}
			return err
		})
		if err != nil {
			return err
		}
		before := p.stableResident(stableFor)
		err = add(r, p)
		each = float64(p.stableResident(stableFor)-before) / float64(items)
		return err
	})
	return each, err
}

// dialIdle opens connections that send nothing.
func (r *rig) dialIdle(p *process, connections int) error {
	for i := range connections {
		fd, err := dial(p.Client, nil)
		if err != nil {
			return fmt.Errorf("%s: connection %d: %w", p.name, i, err)
		}
		r.onClose(func() { unix.Close(fd) })
	}
	return nil
}
