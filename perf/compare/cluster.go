package main

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"syscall"
	"time"

	"ticketing.example/client"
	"ticketing.example/internal/test/servertest"
)

// measureCluster measures a three-node cluster that shares this machine's disk and CPUs, with and without
// pipelining.
func measureCluster(o *options, out *figures) error {
	for _, sh := range []shape{{64, 1}, pipelined} {
		all, err := compete(o.longer(2), threeNodes(o.binary, sh.work()))
		if err != nil {
			return fmt.Errorf("%v: %w", sh, err)
		}
		if f := out.cell(sh.String(), "pairs/s", all[0].of(rate)); sh == pipelined {
			f.atLeast(135_000)
		}
		out.cell(sh.String(), "acquire p50, ms", all[0].latencyMillis(.5))
		out.cell(sh.String(), "p99, ms", all[0].latencyMillis(.99))
		out.cell(sh.String(), "leader CPU per pair, µs", all[0].of(serverCPU))
		out.cell(sh.String(), "follower CPU, µs", all[0].of(followerCPU))
	}
	all, err := compete(o.longer(2), threeNodes(o.binary, shape{1, 1}.work()), library(bareLog).calledBy(1, 1))
	if err != nil {
		return fmt.Errorf("the floor: %w", err)
	}
	out.note("pairs/s of the floor, a bare log", all[1].of(rate))
	out.note("pairs/s at 1×1 relative to the floor", all[0].relativeTo(all[1], rate)).atLeast(.3)
	return nil
}

// bareLog is the floor of a cluster with one caller. It has no network and no replica, and only syncs a record for each
// grant and each release, to a block that is already written.
func bareLog(r *rig) (func() (pairFunc, error), error) {
	dir, err := r.nodeDir()
	if err != nil {
		return nil, err
	}
	log, err := os.Create(filepath.Join(dir, "log"))
	if err != nil {
		return nil, err
	}
	r.onClose(func() { log.Close() })
	entry := make([]byte, 128)
	commit := func() error {
		if _, err := log.WriteAt(entry, 0); err != nil {
			return err
		}
		return syscall.Fdatasync(int(log.Fd()))
	}
	pair := func(_ string, granted func()) error {
		if err := commit(); err != nil {
			return err
		}
		granted()
		return commit()
	}
	return func() (pairFunc, error) { return pair, nil }, commit()
}

// measureClusterAgainstBefore compares three nodes with those of an earlier binary: the rate of Hold on an idle machine and
// beside two busy processes, and the CPU time without load.
func measureClusterAgainstBefore(o *options, out *figures) error {
	if o.before == "" {
		o.logf("  left out: it needs -before")
		return nil
	}
	for _, machine := range []struct {
		title  string
		busy   int
		target float64
	}{{"idle", 0, .95}, {"beside two busy processes", 2, .9}} {
		err := o.withRig(func(r *rig) error {
			for range machine.busy {
				if err := r.startBusyProcess(); err != nil {
					return err
				}
			}
			for _, use := range uses {
				all, err := compete(o.longer(2), holdIn(o.binary).calledBy(use.count, use.keys), holdIn(o.before).calledBy(use.count, use.keys))
				if err != nil {
					return fmt.Errorf("%s: %w", use.title, err)
				}
				out.note(fmt.Sprintf("relative pairs/s, %s, %s", machine.title, use.title), all[0].relativeTo(all[1], rate)).atLeast(machine.target)
			}
			return nil
		})
		if err != nil {
			return err
		}
	}
	all, err := compete(o.longer(2), idleCluster(o.binary), idleCluster(o.before))
	if err == nil {
		out.note("relative CPU without load", all[0].relativeTo(all[1], func(t *trial) float64 { return t.cpu.Seconds() / t.wall.Seconds() })).atMost(1.1)
	}
	return err
}

// holdIn is Hold of the Go client, with three nodes of a binary.
func holdIn(binary string) library {
	return func(r *rig) (func() (pairFunc, error), error) {
		c, err := r.startCluster(binary, "MAX_HOLD=24h")
		if err != nil {
			return nil, err
		}
		locks, err := r.connect(client.Config{}, c.nodes...)
		return func() (pairFunc, error) { return hold(locks), nil }, err
	}
}

// idleCluster returns a contestant whose trials have only the CPU time of all three nodes.
func idleCluster(binary string) contestant {
	return func(r *rig) (load, error) {
		c, err := r.startCluster(binary)
		return func(_, d time.Duration) (*trial, error) {
			began, before := time.Now(), cpuOf(c.nodes)
			time.Sleep(d)
			servertest.Until(func() bool { return cpuOf(c.nodes) > before }) // a short trial can end between two heartbeats
			return &trial{wall: time.Since(began), cpu: cpuOf(c.nodes) - before}, nil
		}, err
	}
}

func (r *rig) startBusyProcess() error {
	return r.create(func() (func(), error) {
		cmd := exec.Command("sh", "-c", "while :; do :; done")
		cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
		return func() { _, _ = cmd.Process.Kill(), cmd.Wait() }, cmd.Start()
	})
}
