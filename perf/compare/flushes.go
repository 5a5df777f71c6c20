package main

import (
	"errors"
	"fmt"
	"slices"
	"time"

	"ticketing.example/client"
	"ticketing.example/internal/test/servertest"
)

// This file compares a cluster with that of an earlier binary on each file system, with the counters of its devices.

// diskWork is what one node has asked of its device.
type diskWork struct {
	commits        int64 // synced writes of the log, each with any number of entries
	flushes, bytes int64
}

// clusterLoad is one way to load a running cluster.
type clusterLoad struct {
	id, title string // id is for the -shape flag
	connect   func(*rig, *cluster) (load, error)
}

func (o *options) clusterLoads() []clusterLoad {
	var all []clusterLoad
	for _, use := range uses {
		connect := func(r *rig, c *cluster) (load, error) {
			locks, err := r.connect(client.Config{}, c.nodes...)
			if err != nil {
				return nil, err
			}
			return callers(nil, use.count, use.keys, func() (pairFunc, error) { return hold(locks), nil })
		}
		all = append(all, clusterLoad{fmt.Sprintf("%don%d", use.count, use.keys), use.title, connect})
	}
	for _, sh := range []shape{{1, 64}, {64, 1}, pipelined} {
		connect := func(r *rig, c *cluster) (load, error) { return c.generate(r, sh.work()), nil }
		all = append(all, clusterLoad{sh.id(), sh.String(), connect})
	}
	return slices.DeleteFunc(all, func(l clusterLoad) bool { return !o.includes(l.id) })
}

func measureFlushes(o *options, out *figures) error {
	if o.before == "" {
		o.logf("  left out: it needs -before")
		return nil
	}
	if o.fs == "host" {
		o.logf("  left out: it needs a device for each node, so -fs must be ext4, xfs, ext4-no-journal or empty")
		return nil
	}
	for _, fs := range fileSystems {
		if o.fs != "" && o.fs != fs.id {
			continue
		}
		volumes, err := o.volumesOf(fs.FileSystem)
		if err != nil {
			o.logf("  left out: %s: %v", fs.Title, err)
			continue
		}
		o.logf("  %s", volumes.title)
		own := *o
		own.storage = volumes
		err = fs.measureLoads(own.longer(5), out)
		if err == nil {
			err = fs.measureOutages(&own, out)
		}
		volumes.closeIdle()
		if err != nil {
			return fmt.Errorf("%s: %w", fs.Title, err)
		}
	}
	return nil
}

func (fs fileSystem) measureLoads(o *options, out *figures) error {
	for _, l := range o.clusterLoads() {
		all, err := compete(o, l.counted(o.binary), l.counted(o.before))
		if err != nil {
			return fmt.Errorf("%s: %w", l.title, err)
		}
		note := func(what string, value spread) *figure { return out.note(fs.Title+", "+l.title+", "+what, value) }
		now, before := all[0], all[1]
		note("pairs/s", now.of(rate))
		note("relative pairs/s", now.relativeTo(before, rate)).atLeast(.95)
		note("p99, ms", now.latencyMillis(.99))
		note("relative p99", now.relativeTo(before, p99)).atMost(1.25)
		note("flushes per commit", now.of(flushesPerCommit)).atMost(1.1)
		note("flushes per commit, before", before.of(flushesPerCommit))
		note("bytes per pair", now.of(bytesPerPair))
		note("bytes per pair, before", before.of(bytesPerPair))
		note("pairs per commit", now.of(pairsPerCommit))
	}
	return nil
}

// flushesPerCommit is that of the worst node.
func flushesPerCommit(t *trial) (most float64) {
	for _, d := range t.disks {
		most = max(most, float64(d.flushes)/float64(max(1, d.commits)))
	}
	return most
}

// bytesPerPair is that of the node that writes most. It includes snapshots and the journal.
func bytesPerPair(t *trial) (most float64) {
	for _, d := range t.disks {
		most = max(most, float64(d.bytes)/float64(t.pairs+t.latePairs))
	}
	return most
}

// pairsPerCommit is that of the node that commits most often.
func pairsPerCommit(t *trial) float64 {
	commits := int64(1)
	for _, d := range t.disks {
		commits = max(commits, d.commits)
	}
	return float64(t.pairs+t.latePairs) / float64(commits)
}

// counted returns a contestant whose trials include the work of each node's device.
func (l clusterLoad) counted(binary string) contestant {
	return func(r *rig) (load, error) {
		c, err := r.startCluster(binary, "MAX_HOLD=24h")
		if err != nil {
			return nil, err
		}
		run, err := l.connect(r, c)
		return func(warmup, d time.Duration) (*trial, error) {
			if _, err := run(0, warmup); err != nil {
				return nil, err
			}
			before, err := c.diskWorkSince(make([]diskWork, len(c.nodes)))
			if err != nil {
				return nil, err
			}
			t, err := run(0, d)
			if err != nil {
				return nil, err
			}
			t.disks, err = c.diskWorkSince(before)
			return t, err
		}, err
	}
}

func (c *cluster) diskWorkSince(before []diskWork) (work []diskWork, err error) {
	for i, p := range c.nodes {
		metrics, metricsErr := p.ReadMetrics()
		flushes, bytes, countersErr := c.volumes[i].Counters()
		if err := errors.Join(metricsErr, countersErr); err != nil {
			return nil, fmt.Errorf("%s: %w", p.name, err)
		}
		commits := int64(metrics.Sum("ticketing_cluster_fsync_seconds_count"))
		work = append(work, diskWork{commits - before[i].commits, flushes - before[i].flushes, bytes - before[i].bytes})
	}
	return work, nil
}

var outages = []struct {
	id string // for the -shape flag
	of func(binary string, held int) contestant
}{{"start-up", restarts}, {"failover", failovers}}

func (fs fileSystem) measureOutages(o *options, out *figures) error {
	millis := func(t *trial) float64 { return 1000 * t.outage.Seconds() }
	for _, outage := range outages {
		if !o.includes(outage.id) {
			continue
		}
		held := o.size(20_000, 500)
		all, err := compete(o, outage.of(o.binary, held), outage.of(o.before, held))
		if err != nil {
			return fmt.Errorf("%s: %w", outage.id, err)
		}
		out.note(fs.Title+", "+outage.id+", ms", all[0].of(millis))
		out.note(fs.Title+", relative "+outage.id, all[0].relativeTo(all[1], millis)).atMost(1.05) // two runs of one binary differ by up to 5 %
	}
	return nil
}

// failovers returns a contestant whose trials last from the kill of a leader to the next grant.
func failovers(binary string, held int) contestant {
	return func(r *rig) (load, error) {
		return func(_, _ time.Duration) (*trial, error) {
			took, err := failoverSystem{start: ticketingClusterStarter(binary)}.trial(r.options, held)
			return &trial{outage: took}, err
		}, nil
	}
}

// restarts returns a contestant whose trials have the time that a killed node needs until it listens, plus that of its
// first grant. They leave out the election in between, whose timeout is random. The node is its cluster's only member.
func restarts(binary string, held int) contestant {
	return func(r *rig) (load, error) {
		return func(_, _ time.Duration) (*trial, error) {
			t := &trial{}
			return t, r.withRig(func(r *rig) (err error) {
				t.outage, err = r.restart(binary, held)
				return err
			})
		}, nil
	}
}

func (r *rig) restart(binary string, held int) (time.Duration, error) {
	c, err := r.startNodes(1, binary)
	if err != nil {
		return 0, err
	}
	v, err := r.lockThrough(c.leader, c.leader)
	if err != nil {
		return 0, err
	}
	if err := v.fill(held); err != nil {
		return 0, err
	}
	c.leader.Kill()
	again := servertest.Command(binary)
	again.Env = c.leader.Cmd.Env
	began := time.Now()
	node, err := r.launch(c.leader.name, again)
	if err != nil {
		return 0, err
	}
	opening := time.Since(began)
	c.nodes[0] = node
	if err := c.findLeader(); err != nil {
		return 0, err
	}
	time.Sleep(r.warmup) // a leader loads its locks before it admits clients
	elected := time.Now()
	v, err = r.lockThrough(node, node) // a new client, because the old one is in its reconnect backoff
	if err != nil {
		return 0, err
	}
	granted, err := v.firstGrant("after")
	return opening + granted.Sub(elected), err
}
