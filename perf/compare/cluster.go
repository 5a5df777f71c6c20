package main

import (
	"fmt"
	"path/filepath"
	"time"

	"ticketing.example/perf/compare/logfloor"
)

// measureCluster loads three nodes that share the disk and the CPUs of this machine.
func measureCluster(o *options, out *figures) error {
	for _, sh := range []shape{{64, 1}, pipelined} {
		all, err := compete(o.longer(2), threeNodes(o.binary, sh.work()))
		if err != nil {
			return fmt.Errorf("%v: %w", sh, err)
		}
		if f := out.cell(sh.String(), "pairs/s", all[0].of(rate)); sh == pipelined {
			f.atLeast(100_000)
		}
		out.cell(sh.String(), "acquire p50, ms", all[0].latencyMillis(.5))
		out.cell(sh.String(), "p99, ms", all[0].latencyMillis(.99))
		out.cell(sh.String(), "leader CPU per pair, µs", all[0].of(serverCPU))
		out.cell(sh.String(), "follower CPU, µs", all[0].of(followerCPU))
	}
	return nil
}

// measureClusterFloor compares a cluster with the least that a replicated lock needs (package logfloor).
func measureClusterFloor(o *options, out *figures) error {
	for _, c := range []struct {
		name     string
		work     workload
		inFlight int     // requests at the floor
		p50, cpu float64 // targets; 0: none
	}{
		{"hand-over of one key between 2 clients", workload{connections: 2, depth: 1, wait: 255, lease: 250, contended: 1}, 1, 1.25, 2.4},
		{"hand-overs of 32 keys between 2 connections", workload{connections: 2, depth: 32, wait: 255, lease: 250, contended: 32}, 32, 0, 0},
		{"pairs, 1×1", shape{1, 1}.work(), 1, 1.6, 0},
		{"pairs, 16×64", pipelined.work(), 1024, 0, 5},
	} {
		all, err := compete(o.longer(2), threeNodes(o.binary, c.work), logFloor(c.inFlight, c.work.contended > 0))
		if err != nil {
			return fmt.Errorf("%s: %w", c.name, err)
		}
		out.note(c.name+": p50 of the floor, µs", all[1].of(p50))
		if f := out.note(c.name+": p50 relative to the floor", all[0].relativeTo(all[1], p50)); c.p50 > 0 {
			f.atMost(c.p50)
		}
		if f := out.note(c.name+": CPU of all nodes relative to the floor", all[0].relativeTo(all[1], totalCPU)); c.cpu > 0 {
			f.atMost(c.cpu)
		}
	}
	return nil
}

// logFloor counts two requests as a pair. A hand-over is one request, with a reply to two clients.
func logFloor(inFlight int, handOver bool) contestant {
	return func(r *rig) (load, error) {
		dir, err := r.dataDir()
		if err != nil {
			return nil, err
		}
		var nodes []*process
		for i, role := 0, "follower"; i < 3; i++ {
			if i == 2 {
				role = nodes[0].Client + " " + nodes[1].Client
			}
			p, err := r.startSelf(logfloor.Role+"="+role, logfloor.File+"="+filepath.Join(dir, fmt.Sprint("floor", i)))
			if err != nil {
				return nil, err
			}
			nodes = append(nodes, p)
		}
		requests, err := logfloor.NewLoad(nodes[2].Client)
		if err != nil {
			return nil, err
		}
		r.onClose(requests.Close)
		return func(settle, d time.Duration) (*turn, error) {
			if err := requests.Run(inFlight, handOver, settle, func(time.Duration) {}); err != nil {
				return nil, err
			}
			t, began := &turn{cpu: -cpuOf(nodes)}, time.Now()
			err := requests.Run(inFlight, handOver, d, func(took time.Duration) { t.latency.add(int64(took)) })
			t.wall, t.cpu, t.pairs = time.Since(began), t.cpu+cpuOf(nodes), int64(t.latency.n)
			if !handOver {
				t.pairs = (t.pairs + 1) / 2
			}
			return t, err
		}, nil
	}
}
