package chaos

import (
	"context"
	"fmt"
	"syscall"
	"time"
)

// faults lists every fault that the nemesis, the fault injector of nemesis.go, can choose. Each inject function
// returns a description for the log, and a function that heals the fault, or nil if it is already over.
var faults = []fault{
	{name: "cut one way", networkOnly: true, inject: cutOneWay},
	{name: "cut both ways", networkOnly: true, inject: cutBothWays},
	{name: "bridge", networkOnly: true, inject: bridge},
	{name: "one-way partition", networkOnly: true, inject: oneWayPartition},
	{name: "rejecting firewall", networkOnly: true, inject: rejectingFirewall},
	{name: "clients cut", single: true, networkOnly: true, inject: clientsCut},
	{name: "loss", networkOnly: true, inject: lossBetweenNodes},
	{name: "client loss", single: true, networkOnly: true, inject: lossToClients},
	{name: "reset", single: true, inject: resets},
	{name: "pause", single: true, inject: pause},
	{name: "pause all", inject: pauseAll},
	{name: "kill", single: true, inject: kill},
	{name: "kill all", inject: killAll},
	{name: "restart", inject: restart},
	{name: "full disk", inject: fullDisk},
	{name: "disk failure", image: true, inject: diskFailure},
	{name: "power cut", image: true, inject: powerCut},
	{name: "damaged log", inject: dataLoss(damage)},
	{name: "truncated log", inject: dataLoss(truncate)},
	{name: "lost files", inject: dataLoss(loseFiles)},
	{name: "old copy", inject: dataLoss(restoreOld)},
	{name: "replaced", inject: replaceNode},
	{name: "transfer", inject: transfer},
	{name: "two leaders", inject: twoLeaders},
	{name: "deaf leader", inject: deafLeader},
	{name: "members", inject: changeMembers},
	{name: "slow disks", inject: slowDisks},
	{name: "one slow disk", inject: oneSlowDisk},
	{name: "power cut of a slow leader", image: true, inject: powerCutOfSlowLeader},
	{name: "power cut of a slow quorum", image: true, inject: powerCutOfSlowQuorum},
	{name: "power cut of a slow voter", image: true, inject: powerCutOfSlowVoter},
	{name: "members with a slow disk", inject: membersWithSlowDisk},
	{name: "slow dns", inject: slowDNS},
	{name: "new address", inject: newAddress},
	{name: "other settings", inject: otherSettings},
	{name: "kill at start", inject: killAtStart},
	{name: "full stderr", inject: fullStderr},
}

// cutOneWay drops what one node sends to another.
func cutOneWay(_ context.Context, n *nemesis) (string, func() error, error) {
	from := n.victim()
	to := n.anyExcept(from)
	heal, err := n.cluster.net.add(rule{from.Host, to.Host, dropAll})
	return fmt.Sprintf("%s cannot reach %s", from.Name, to.Name), heal, err
}

// cutBothWays partitions one node from the others. Clients still reach it.
func cutBothWays(_ context.Context, n *nemesis) (string, func() error, error) {
	alone := n.victim()
	var rules []rule
	for _, m := range n.others(alone) {
		rules = append(rules, both(alone.Host, m.Host, dropAll)...)
	}
	heal, err := n.cluster.net.add(rules...)
	return alone.Name + " is alone", heal, err
}

// bridge partitions two nodes from each other, while both still reach the third.
func bridge(_ context.Context, n *nemesis) (string, func() error, error) {
	a := n.victim()
	b := n.anyExcept(a)
	heal, err := n.cluster.net.add(both(a.Host, b.Host, dropAll)...)
	return fmt.Sprintf("%s and %s cannot reach each other", a.Name, b.Name), heal, err
}

// oneWayPartition drops either all packets from the other nodes to one node, or all from it to them.
func oneWayPartition(_ context.Context, n *nemesis) (string, func() error, error) {
	one := n.victim()
	deaf := n.random.IntN(2) == 0
	var rules []rule
	for _, m := range n.others(one) {
		if deaf {
			rules = append(rules, rule{m.Host, one.Host, dropAll})
		} else {
			rules = append(rules, rule{one.Host, m.Host, dropAll})
		}
	}
	heal, err := n.cluster.net.add(rules...)
	if deaf {
		return one.Name + " hears no node", heal, err
	}
	return one.Name + " reaches no node", heal, err
}

// rejectingFirewall makes one node refuse some or all of the others, as if it had died. Clients still reach it.
func rejectingFirewall(_ context.Context, n *nemesis) (string, func() error, error) {
	one := n.victim()
	others := n.others(one)
	if n.random.IntN(3) == 0 {
		others = []*node{n.anyExcept(one)}
	}
	var rules []rule
	for _, m := range others {
		rules = append(rules, both(one.Host, m.Host, reject)...)
	}
	heal, err := n.cluster.net.add(rules...)
	return fmt.Sprintf("%s refuses %d nodes", one.Name, len(others)), heal, err
}

// clientsCut partitions one node from half of the clients, in one direction or both.
func clientsCut(_ context.Context, n *nemesis) (string, func() error, error) {
	one := n.victim()
	way := n.random.IntN(3)
	var rules []rule
	for i := range n.clients {
		if i%2 == 0 {
			continue
		}
		if way != 0 {
			rules = append(rules, rule{one.Host, clientIP(i), dropAll})
		}
		if way != 1 {
			rules = append(rules, rule{clientIP(i), one.Host, dropAll})
		}
	}
	heal, err := n.cluster.net.add(rules...)
	return fmt.Sprintf("half of the clients and %s, %s", one.Name, [...]string{"to it", "from it", "both ways"}[way]), heal, err
}

// lossBetweenNodes drops 5 to 40 % of the packets between nodes.
func lossBetweenNodes(_ context.Context, n *nemesis) (string, func() error, error) {
	percent := 5 + n.random.IntN(36)
	var rules []rule
	for _, a := range n.cluster.current() {
		for _, b := range n.others(a) {
			rules = append(rules, rule{a.Host, b.Host, dropPercent(percent)})
		}
	}
	heal, err := n.cluster.net.add(rules...)
	return fmt.Sprintf("%d %% between all nodes", percent), heal, err
}

// lossToClients drops 5 to 30 % of the packets between nodes and clients.
func lossToClients(_ context.Context, n *nemesis) (string, func() error, error) {
	percent := 5 + n.random.IntN(26)
	var rules []rule
	for _, m := range n.cluster.current() {
		for i := range n.clients {
			rules = append(rules, both(m.Host, clientIP(i), dropPercent(percent))...)
		}
	}
	heal, err := n.cluster.net.add(rules...)
	return fmt.Sprintf("%d %% between nodes and clients", percent), heal, err
}

// resets resets a node's connections to its peers and to one client, up to four times in a row.
func resets(ctx context.Context, n *nemesis) (string, func() error, error) {
	one := n.victim()
	times := 1 + n.random.IntN(4)
	for range times {
		for _, m := range n.others(one) {
			if err := reset(one.Host, m.Host); err != nil {
				return "", nil, err
			}
		}
		if err := reset(one.Host, clientIP(n.random.IntN(n.clients))); err != nil {
			return "", nil, err
		}
		n.sleep(ctx, n.between(time.Millisecond, 300*time.Millisecond))
	}
	return fmt.Sprintf("connections of %s, %d times", one.Name, times), nil, nil
}

// pause freezes a node with SIGSTOP. The freeze may be longer or shorter than an election.
func pause(_ context.Context, n *nemesis) (string, func() error, error) {
	one := n.victim()
	one.signal(syscall.SIGSTOP)
	return one.Name, func() error { one.signal(syscall.SIGCONT); return nil }, nil
}

// pauseAll freezes every node at once, and resumes them one after another.
func pauseAll(_ context.Context, n *nemesis) (string, func() error, error) {
	nodes := n.cluster.current()
	for _, m := range nodes {
		m.signal(syscall.SIGSTOP)
	}
	return "every node", func() error {
		for _, i := range n.random.Perm(len(nodes)) {
			nodes[i].signal(syscall.SIGCONT)
			time.Sleep(n.between(0, 200*time.Millisecond))
		}
		return nil
	}, nil
}

// nothingToHeal is the heal of a fault that only leaves nodes stopped. The nemesis restarts those.
func nothingToHeal() error { return nil }

// kill kills one node with SIGKILL.
func kill(_ context.Context, n *nemesis) (string, func() error, error) {
	one := n.victim()
	one.kill()
	return one.Name, nothingToHeal, nil
}

// killAll kills every node, in random order.
func killAll(_ context.Context, n *nemesis) (string, func() error, error) {
	for _, i := range n.random.Perm(len(n.cluster.current())) {
		n.cluster.current()[i].kill()
	}
	return "every node", nothingToHeal, nil
}

// stopTimeout is how long a graceful shutdown may take, with its drain and leadership transfer.
const stopTimeout = 15 * time.Second

// restart shuts a node down gracefully. The nemesis starts it again at once.
func restart(_ context.Context, n *nemesis) (string, func() error, error) {
	one := n.victim()
	if err := one.stop(n.timeout(stopTimeout)); err != nil {
		n.problem("shutdown of %s: %v", one.Name, err)
	}
	return one.Name, nil, nil
}

// transfer moves leadership to another node, and checks that a waiter at the old leader
// is told promptly.
func transfer(ctx context.Context, n *nemesis) (string, func() error, error) {
	leader := n.leader()
	if leader == nil {
		return "no leader is known", nil, nil
	}
	to := n.anyExcept(leader)
	what := fmt.Sprintf("%s to %s", leader.Name, to.Name)
	waiter, err := newSentinel(ctx, leader, fmt.Sprint("sentinel", n.drawn))
	if err != nil {
		return what + ": " + err.Error(), nil, nil // the node has lost leadership
	}
	if err := n.cluster.control(ctx, leader, "transfer", to.Name); err != nil {
		waiter.conn.Close()
		return what + ", refused: " + err.Error(), nil, nil // a refusal is no violation
	}
	// The reply must be a redirect (M), a notice of the new leader (L), or the error no_leader.
	said, took, err := waiter.awaitReply(n.timeout(noticeTimeout))
	if err != nil || said == "" || said[0] != 'M' && said[0] != 'L' && said != "Eno_leader" {
		n.problem("leadership moved from %s, and a waiter there was told %q, %v, after %v", leader.Name, said, err, took)
	}
	return fmt.Sprintf("%s, a waiter was told %s after %v", what, said, took.Round(time.Microsecond)), nil, nil
}

// changeMembers adds the spare node, or removes a node that is then the spare.
func changeMembers(ctx context.Context, n *nemesis) (string, func() error, error) {
	return n.cluster.changeMembers(ctx, n)
}
