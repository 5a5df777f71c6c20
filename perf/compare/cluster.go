package main

import "fmt"

// measureCluster measures a three-node cluster that shares this machine's disk and CPUs, with and without
// pipelining. A pair is one acquire and its release, and a shape is connections × requests in flight on each.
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
