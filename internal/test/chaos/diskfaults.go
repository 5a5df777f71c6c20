package chaos

import (
	"context"
	"errors"
	"syscall"
	"time"
)

// This file has the disk faults. Each returns a description, and a function that heals it (see fault in
// nemesis.go).

// fullDisk fills a node's disk. The node may exit with an error, and may fail to start
// while the disk is full.
func fullDisk(ctx context.Context, n *nemesis) (string, func() error, error) {
	one := n.victim()
	empty, err := one.fill()
	if err != nil {
		return "", nil, err
	}
	what := one.Name
	if n.random.IntN(2) == 0 { // also test a start on a full disk
		one.kill()
		if err := one.start(ctx); err != nil && !errors.Is(err, context.Canceled) {
			what += ", which does not start on it"
		} else {
			what += ", which starts on it"
		}
	}
	return what, func() error {
		if err, ended := one.reap(); ended {
			n.say("full disk: %s exited: %v", one.Name, err)
			if err == nil {
				n.problem("%s exited with code 0 on a full disk", one.Name)
			}
		}
		return empty()
	}, nil
}

// diskFailureTimeout is how long a node may keep running on a disk that fails every write.
const diskFailureTimeout = 10 * time.Second

// diskFailure makes every write of a node fail. The node must exit with an error. Healing
// gives it the disk back, without its unsynced writes.
func diskFailure(_ context.Context, n *nemesis) (string, func() error, error) {
	one := n.victim()
	if err := one.cutPower(); err != nil {
		return "", nil, err
	}
	return one.Name, func() error {
		err, ended := one.awaitExit(n.timeout(diskFailureTimeout))
		switch {
		case !ended:
			n.problem("%s runs on a disk that has failed for %v", one.Name, n.timeout(diskFailureTimeout))
			one.kill()
		case err == nil:
			n.problem("%s exited with code 0 on a failed disk", one.Name)
		default:
			n.say("disk failure: %s exited: %v", one.Name, err)
		}
		return one.repair()
	}, nil
}

// powerCut kills one node or all of them at the same instant, and discards their unsynced writes.
func powerCut(_ context.Context, n *nemesis) (string, func() error, error) {
	nodes, what := n.cluster.current(), "every node"
	if n.random.IntN(2) == 0 {
		one := n.victim()
		nodes, what = []*node{one}, one.Name
	}
	heal, err := powerOff(nodes)
	return what, heal, err
}

// powerOff fails the disks before it kills the nodes, so that a delayed write or sync cannot complete.
func powerOff(nodes []*node) (repair func() error, err error) {
	for _, m := range nodes {
		m.signal(syscall.SIGSTOP)
	}
	for _, m := range nodes {
		if err := m.cutPower(); err != nil {
			return nil, err
		}
		m.kill()
	}
	return func() error { return each(nodes, (*node).repair) }, nil
}
