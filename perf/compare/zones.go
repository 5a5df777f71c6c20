package main

import (
	"fmt"
	"time"

	"ticketing.example/client"
)

// This file measures clusters as if their nodes and callers were in different zones, on cloud disks (delays.go).

// acrossZones returns a copy of o whose clusters get the delays, with trials that are long enough for them.
func (o *options) acrossZones() *options {
	delayed := o.longer(5)
	delayed.injected, delayed.starts = o.zones, 1
	return delayed
}

// measureZones repeats the clusters' rows of measureLibraries with the delays, and reports what those really take.
func measureZones(o *options, out *figures) error {
	if !o.isInstalled("strace") {
		return nil
	}
	o = o.acrossZones()
	hasEtcd := o.isInstalled("etcd")
	var ours series
	for _, use := range uses {
		titles := []string{"Ticketing"}
		contestants := []contestant{zoneLoad{callers: use.count, keys: use.keys, clients: 1}.on(o.binary)}
		if hasEtcd {
			titles = append(titles, "etcd", "etcd, all calls to its leader")
			contestants = append(contestants, library(etcdMutex).calledBy(use.count, use.keys), library(etcdMutexAtLeader).calledBy(use.count, use.keys))
		}
		all, err := compete(o, contestants...)
		if err != nil {
			return fmt.Errorf("%s: %w", use.title, err)
		}
		for i, title := range titles {
			out.cell(title, use.title+": pairs/s", all[i].of(rate))
			out.cell(title, use.title+": p99, ms", all[i].latencyMillis(.99))
		}
		ours = append(ours, all[0]...)
	}
	relay, err := compete(o, library(bareRelay).calledBy(1, 1))
	if err != nil {
		return fmt.Errorf("the relay: %w", err)
	}
	out.footnote("Measured round trip through an idle relay, in ms", relay[0].latencyMillis(.5))
	out.footnote("Measured write and sync on Ticketing's leader, in ms", ours.of(syncMillis))
	return nil
}

// zoneLoad is some callers that repeat Hold of the Go client.
type zoneLoad struct {
	id                     string // for the -shape flag
	callers, keys, clients int
	arrivals               float64 // further calls per second, at random times
}

var zoneLoads = []zoneLoad{
	{id: "1on1", callers: 1, keys: 1, clients: 1},
	{id: "64on64", callers: 64, keys: 64, clients: 1},
	{id: "64on1", callers: 64, keys: 1, clients: 1},
	{id: "16clients", callers: 16, keys: 16, clients: 16},
	{id: "arrivals", callers: 4, keys: 1, clients: 4, arrivals: 400},
}

// measureZonesAgainstBefore compares three nodes with those of an earlier binary, both with the delays.
func measureZonesAgainstBefore(o *options, out *figures) error {
	if o.before == "" {
		o.logf("  left out: it needs -before")
		return nil
	}
	if !o.isInstalled("strace") {
		return nil
	}
	for _, l := range zoneLoads {
		if !o.includes(l.id) {
			continue
		}
		all, err := compete(o.acrossZones(), l.on(o.binary), l.on(o.before))
		if err != nil {
			return fmt.Errorf("%s: %w", l.id, err)
		}
		for i, title := range []string{l.id + ", this build", l.id + ", before"} {
			out.note(title+", pairs/s", all[i].of(rate))
			out.note(title+", p50, ms", all[i].latencyMillis(.5))
			out.note(title+", sync, ms", all[i].of(syncMillis))
			out.note(title+", commit, ms", all[i].of(commitMillis))
			out.note(title+", grants per entry", all[i].of(grantsPerEntry))
		}
		out.note(l.id+", relative pairs/s", all[0].relativeTo(all[1], rate))
		out.note(l.id+", relative p50", all[0].relativeTo(all[1], p50))
	}
	return nil
}

// on returns a contestant that puts the load on three nodes of a binary.
func (l zoneLoad) on(binary string) contestant {
	return func(r *rig) (load, error) {
		c, err := r.startCluster(binary, "MAX_HOLD=24h")
		if err != nil {
			return nil, err
		}
		clients := make([]*client.Client, l.clients)
		for i := range clients {
			clients[i], err = r.connect(client.Config{}, c.nodes...)
			if err != nil {
				return nil, err
			}
		}
		caller := 0
		run, err := callers(nil, l.callers, l.keys, func() (pairFunc, error) {
			caller++
			return hold(clients[caller%len(clients)]), nil
		})
		if l.arrivals > 0 {
			run = withArrivals(run, l.arrivals, hold(clients[0]))
		}
		return c.withLogWork(run), err
	}
}

// logWork is what a leader has done during a trial and its warm-up.
type logWork struct {
	grants                 float64
	syncs, syncSeconds     float64
	commits, commitSeconds float64 // one commit per entry
}

func syncMillis(t *trial) float64     { return 1000 * t.log.syncSeconds / t.log.syncs }
func commitMillis(t *trial) float64   { return 1000 * t.log.commitSeconds / t.log.commits }
func grantsPerEntry(t *trial) float64 { return t.log.grants / t.log.commits }

// withLogWork adds the leader's logWork to each trial of a load.
func (c *cluster) withLogWork(run load) load {
	return func(warmup, d time.Duration) (*trial, error) {
		if err := c.findLeader(); err != nil {
			return nil, err
		}
		before, err := c.leader.ReadMetrics()
		if err != nil {
			return nil, err
		}
		t, err := run(warmup, d)
		if err != nil {
			return nil, err
		}
		after, err := c.leader.ReadMetrics()
		if err != nil {
			return nil, err
		}
		growth := func(name string) float64 { return after.Sum("ticketing_"+name) - before.Sum("ticketing_"+name) }
		t.log = logWork{
			grants: growth("acquires_total"),
			syncs:  growth("cluster_fsync_seconds_count"), syncSeconds: growth("cluster_fsync_seconds_sum"),
			commits: growth("cluster_commit_seconds_count"), commitSeconds: growth("cluster_commit_seconds_sum"),
		}
		if growth("cluster_term") != 0 || t.log.syncs == 0 {
			return nil, fmt.Errorf("%w: the leader has changed, or its disk has stalled", errDisturbed)
		}
		return t, nil
	}
}
