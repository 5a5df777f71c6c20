package main

import (
	"fmt"
	"slices"
)

// This file has the benchmarks that drive servers through their wire protocols. Each measure function runs its
// servers in alternating trials (compete, in trials.go), and adds figures and their targets to out.

// shape is connections × requests in flight on each.
type shape struct{ connections, depth int }

func (s shape) String() string { return fmt.Sprintf("%d×%d", s.connections, s.depth) }

// id names the shape for the -shape flag.
func (s shape) id() string { return fmt.Sprintf("%dx%d", s.connections, s.depth) }

// work returns a workload of uncontended pairs, with a lease of 250 s.
func (s shape) work() workload {
	return workload{connections: s.connections, depth: s.depth, lease: 250}
}

var pipelined = shape{16, 64}

// shapes returns the default shapes, filtered by the -shape flag.
func (o *options) shapes() []shape {
	return slices.DeleteFunc([]shape{{1, 1}, {64, 1}, {16, 16}, pipelined}, func(s shape) bool { return !o.includes(s.id()) })
}

func compareSubjects(o *options, w workload, subjects ...subject) ([]series, error) {
	var all []contestant
	for _, s := range subjects {
		all = append(all, s.under(w))
	}
	return compete(o, all...)
}

// measurePairs compares the servers themselves: one generator speaks each one's wire protocol.
func measurePairs(o *options, out *figures) error {
	subjects := o.installed(ticketing(1), bareLoop, redisSetDel, redisLua)
	if o.servers != nil {
		subjects = append(subjects, ticketing(2, "LOOP_THREADS=2"), ticketing(8), ticketingBinary(o.before, 1), ticketingBinary(o.before, 2))
		var known []string
		for _, s := range subjects {
			known = append(known, s.id)
		}
		if err := checkNames("-servers", "installed server", o.servers, known); err != nil {
			return err
		}
		subjects = slices.DeleteFunc(subjects, func(s subject) bool { return !slices.Contains(o.servers, s.id) })
	}
	index := func(id string) int { return slices.IndexFunc(subjects, func(s subject) bool { return s.id == id }) }
	targets := map[shape]float64{{1, 1}: 1.1, {64, 1}: 1.1, {16, 16}: .58, pipelined: .36} // max CPU relative to Redis
	for _, sh := range o.shapes() {
		all, err := compareSubjects(o, sh.work(), subjects...)
		if err != nil {
			return fmt.Errorf("%v: %w", sh, err)
		}
		base := index(redisSetDel.id)
		if base < 0 {
			base = len(subjects) - 1
		}
		for i, s := range subjects {
			out.cell(s.title, fmt.Sprint(sh, ", µs"), all[i].of(serverCPU))
			if sh == pipelined {
				out.cell(s.title, fmt.Sprint(sh, ", pairs/s"), all[i].of(rate))
				out.cell(s.title, fmt.Sprint(sh, ", p99, ms"), all[i].latencyMillis(.99))
			}
			if i == base {
				continue
			}
			f := out.note(fmt.Sprintf("%s, %v, CPU relative to %s", s.title, sh, subjects[base].id), all[i].relativeTo(all[base], serverCPU))
			if s.id == ticketing(1).id && subjects[base].id == redisSetDel.id {
				f.atMost(targets[sh])
			}
		}
	}
	return nil
}

// measureManyConnections compares Ticketing with Redis at the connection limit, with all connections active.
func measureManyConnections(o *options, out *figures) error {
	ours := ticketing(defaultLoops(), highLimits...)
	ours.title = "Ticketing"
	subjects := o.installed(ours, redisSetDel)
	// The trials are longer, because one request on every connection takes about 100 ms.
	all, err := compareSubjects(o.longer(5), shape{o.size(8192, 512), 1}.work(), subjects...)
	if err != nil {
		return err
	}
	for i, s := range subjects {
		out.cell(s.title, "pairs/s", all[i].of(rate))
		out.cell(s.title, "server CPU per pair, µs", all[i].of(serverCPU))
		out.cell(s.title, "p99, ms", all[i].latencyMillis(.99))
	}
	return nil
}

// measureHandOvers measures how fast contended keys pass from holder to waiter. With Redis's BLPOP, each
// waiter needs its own connection.
func measureHandOvers(o *options, out *figures) error {
	if len(o.installed(redisBlpop)) == 0 {
		return nil
	}
	for _, c := range []struct {
		title       string
		keys, depth int
		target      float64 // max CPU relative to Redis
	}{{"64 waiters on one key", 1, 1, 1}, {"4,096 waiters on 16 keys", 16, 64, .1}} {
		ours := workload{connections: 64, depth: c.depth, wait: 255, lease: 250, contended: c.keys}
		theirs := ours
		theirs.connections, theirs.depth = 64*c.depth, 1
		all, err := compete(o, ticketing(1).under(ours), redisBlpop.under(theirs))
		if err != nil {
			return err
		}
		for i, name := range []string{"Ticketing", "Redis"} {
			out.cell(c.title, name+", hand-overs/s", all[i].of(rate))
			out.cell(c.title, name+", CPU, µs", all[i].of(serverCPU))
		}
		out.note(c.title+", CPU relative to Redis", all[0].relativeTo(all[1], serverCPU)).atMost(c.target)
		out.note(c.title+", most grants of a connection relative to fewest", spreadOf(all[0][len(all[0])-1].unfairness)).atMost(1.05)
	}
	return nil
}

// measureAgainstBefore checks for CPU and memory regressions relative to the binary given with -before.
func measureAgainstBefore(o *options, out *figures) error {
	if o.before == "" {
		o.logf("  left out: it needs -before")
		return nil
	}
	now, before := ticketing(1), ticketingBinary(o.before, 1)
	for _, sh := range o.shapes() {
		all, err := compareSubjects(o, sh.work(), now, before)
		if err != nil {
			return err
		}
		out.note(fmt.Sprint("one node, CPU per pair, ", sh), all[0].relativeTo(all[1], serverCPU)).atMost(1.05)
	}
	for _, sh := range []shape{{64, 1}, pipelined} {
		all, err := compete(o, threeNodes(o.binary, sh.work()), threeNodes(o.before, sh.work()))
		if err != nil {
			return err
		}
		out.note(fmt.Sprint("three nodes, CPU per pair, ", sh), all[0].relativeTo(all[1], totalCPU)).atMost(1.1)
	}
	ours, err := bytesPerLock(o, ticketing(1, highLimits...))
	if err != nil {
		return err
	}
	theirs, err := bytesPerLock(o, ticketingBinary(o.before, 1, highLimits...))
	out.note("memory per held lock", spreadOf(ours/theirs)).atMost(1.05)
	return err
}
