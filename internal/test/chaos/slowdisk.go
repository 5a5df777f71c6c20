package chaos

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"ticketing.example/internal/test/servertest"
)

// In these faults, a disk falls behind the log that its node has in memory. Each returns a description, and a
// function that heals it (see fault in nemesis.go).

// slowDown makes the writes or the syncs of each node slow, or hangs them. A node's fault also ends with its process.
func (n *nemesis) slowDown(nodes ...*node) (what string, heal func() error, err error) {
	var said []string
	var ends []func()
	heal = func() error {
		for _, end := range ends {
			end()
		}
		return nil
	}
	for _, m := range nodes {
		by, how, calls := servertest.Hang, "hang", "syncs"
		if n.random.IntN(3) == 0 {
			by = n.between(20*time.Millisecond, 2*time.Second).Round(time.Millisecond)
			how = fmt.Sprint("take ", by)
		}
		slow := m.process.SlowDisk
		if n.random.IntN(2) == 0 {
			calls, slow = "writes", func(by time.Duration) (func(), error) { return m.process.SlowWrites(m.Data, by) }
		}
		if !m.running() {
			continue
		}
		end, err := slow(by)
		if err != nil && m.running() { // one that has exited is judged when the round is over
			return "", nil, errors.Join(err, heal())
		} else if err == nil {
			said, ends = append(said, fmt.Sprintf("the %s of %s %s", calls, m.Name, how)), append(ends, end)
		}
	}
	return strings.Join(said, ", "), heal, nil
}

// oneSlowDisk sometimes lasts until a leader has transferred leadership, or a hung node is suspended.
func oneSlowDisk(ctx context.Context, n *nemesis) (string, func() error, error) {
	what, heal, err := n.slowDown(n.victim())
	if err != nil {
		return "", nil, err
	}
	if len(n.cluster.current()) >= voters {
		n.mustGrant(ctx, "one slow disk")
	}
	n.sleep(ctx, [...]time.Duration{0, 0, 3 * time.Second, 10 * time.Second}[n.random.IntN(4)])
	return what, heal, nil
}

// powerCutOfSlowLeader cuts the power of the leader, or of all nodes, while the leader's disk is behind.
func powerCutOfSlowLeader(ctx context.Context, n *nemesis) (string, func() error, error) {
	slow := []*node{cmp.Or(n.leader(), n.any())}
	what, mend, err := n.slowDown(slow...)
	if err != nil {
		return "", nil, err
	}
	n.sleep(ctx, n.between(200*time.Millisecond, 4*time.Second))
	cut, heal, err := n.cutPowerBehind(ctx, slow, n.random.IntN(3) == 0)
	return what + "; " + cut, heal, errors.Join(err, mend())
}

// powerCutOfSlowQuorum cuts the power of all nodes while the disks of the leader and of a follower are behind.
func powerCutOfSlowQuorum(ctx context.Context, n *nemesis) (string, func() error, error) {
	leader := cmp.Or(n.leader(), n.any())
	slow := []*node{leader, n.anyExcept(leader)}
	what, mend, err := n.slowDown(slow...)
	if err != nil {
		return "", nil, err
	}
	n.sleep(ctx, n.between(200*time.Millisecond, 2*time.Second))
	cut, heal, err := n.cutPowerBehind(ctx, slow, true)
	return what + "; " + cut, heal, errors.Join(err, mend())
}

// powerCutOfSlowVoter has a follower with a slow disk campaign, and then vote for another, before it loses power.
func powerCutOfSlowVoter(ctx context.Context, n *nemesis) (string, func() error, error) {
	slow := n.anyExcept(n.leader())
	what, mend, err := n.slowDown(slow)
	if err != nil {
		return "", nil, err
	}
	for _, candidate := range []*node{slow, n.anyExcept(slow)} {
		brief, cancel := context.WithTimeout(ctx, 2*time.Second)
		if n.cluster.control(brief, cmp.Or(n.leader(), candidate), "transfer", candidate.Name) == nil { // a refusal is no violation
			what += "; transfer to " + candidate.Name
		}
		cancel()
	}
	cut, heal, err := n.cutPowerBehind(ctx, []*node{slow}, false)
	return what + "; " + cut, heal, errors.Join(err, mend())
}

// cutPowerBehind cuts the power of the nodes whose disks are behind, or of all. Those that were behind start first: if
// they are a quorum, they must know every confirmed grant without the others.
func (n *nemesis) cutPowerBehind(ctx context.Context, behind []*node, all bool) (what string, heal func() error, err error) {
	members := n.cluster.current()
	behind = slices.DeleteFunc(slices.Clone(behind), func(m *node) bool { return !slices.Contains(members, m) })
	if !all {
		heal, err = powerOff(behind)
		return "power cut there", heal, err
	}
	repair, err := powerOff(members)
	return "power cut everywhere", func() error {
		if err := repair(); err != nil {
			return err
		}
		ctx := context.WithoutCancel(ctx)
		if err := each(behind, func(m *node) error { return m.startUnlessRemoved(ctx) }); err != nil {
			return err
		}
		if 2*len(behind) > len(members) {
			n.awaitGrant(ctx, recoveryTimeout) // a network fault may prevent it
		}
		return nil
	}, err
}

// membersWithSlowDisk makes two membership changes while one disk is slow, and then may cut the power.
func membersWithSlowDisk(ctx context.Context, n *nemesis) (string, func() error, error) {
	slow := n.victim()
	what, mend, err := n.slowDown(slow)
	if err != nil {
		return "", nil, err
	}
	defer time.AfterFunc(12*time.Second, func() { mend() }).Stop() // a removed node cannot exit while its disk hangs
	for range 2 {
		brief, cancel := context.WithTimeout(ctx, n.between(time.Second, 5*time.Second)) // a change may wait for that disk
		change, _, err := n.cluster.changeMembers(brief, n)
		cancel()
		if err == nil {
			err = n.restartStopped(ctx)
		}
		if err != nil {
			return "", nil, errors.Join(err, mend())
		}
		what += "; " + change
		n.sleep(ctx, n.between(0, time.Second))
	}
	if n.cluster.disk != image || n.random.IntN(2) == 0 {
		return what, mend, nil
	}
	cut, heal, err := n.cutPowerBehind(ctx, []*node{slow}, n.random.IntN(2) == 0)
	return what + "; " + cut, heal, errors.Join(err, mend())
}
