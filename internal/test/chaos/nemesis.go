package chaos

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"time"

	"ticketing.example/internal/test/chaos/history"
	"ticketing.example/internal/test/servertest"
)

// A nemesis injects faults one after another, and sometimes two at once.
type nemesis struct {
	cluster *cluster
	watch   *watch
	random  *rand.Rand
	clients int
	busy    bool    // Config.Busy
	deck    []fault // shuffled; each fault is drawn once before any is repeated
	drawn   int
	grants  func(context.Context) bool // tries to lock a fresh key once
	say     func(format string, args ...any)

	lost     []*node        // nodes that have lost their data and must be replaced
	done     map[string]int // how often each fault was injected
	problems []string       // misbehaviour of the servers that a fault has exposed
	found    []history.Violation
}

// A fault is one way to break the cluster. inject returns a description, and a function
// that undoes the fault. A nil heal means that the fault is already over.
type fault struct {
	name        string
	single      bool // the fault also applies to a single node
	image       bool // the fault needs disks of kind image
	networkOnly bool // the fault only changes packet rules, so it may overlap with any other
	inject      func(ctx context.Context, n *nemesis) (what string, heal func() error, err error)
}

func newNemesis(c *cluster, w *watch, seed uint64, clients int, only []string, say func(string, ...any)) *nemesis {
	n := &nemesis{
		cluster: c, watch: w, clients: clients, say: say, done: map[string]int{},
		random: rand.New(rand.NewPCG(seed, 1<<32)),
	}
	for _, f := range faults {
		if (f.single || !c.single) && (!f.image || c.disk == image) && (len(only) == 0 || slices.Contains(only, f.name)) {
			n.deck = append(n.deck, f)
		}
	}
	return n
}

// timeout returns d, plus a generous allowance if the machine is busy.
func (n *nemesis) timeout(d time.Duration) time.Duration {
	if n.busy {
		return d + servertest.Timeout
	}
	return d
}

// Faults returns the names of all faults.
func Faults() (names []string) {
	for _, f := range faults {
		names = append(names, f.name)
	}
	return names
}

// next draws a fault.
func (n *nemesis) next() fault {
	if n.drawn%len(n.deck) == 0 {
		n.random.Shuffle(len(n.deck), func(i, j int) { n.deck[i], n.deck[j] = n.deck[j], n.deck[i] })
	}
	n.drawn++
	return n.deck[(n.drawn-1)%len(n.deck)]
}

// nextNetworkFault draws a fault that may overlap with any other. It returns false if there is none.
func (n *nemesis) nextNetworkFault() (fault, bool) {
	networkFaults := slices.DeleteFunc(slices.Clone(n.deck), func(f fault) bool { return !f.networkOnly })
	if len(networkFaults) == 0 {
		return fault{}, false
	}
	return networkFaults[n.random.IntN(len(networkFaults))], true
}

// round injects one fault, or two that overlap, and heals them. It returns an
// error when the test's tools fail; the cluster's failures go to n.problems.
func (n *nemesis) round(ctx context.Context) error {
	if err := n.restartStopped(ctx); err != nil { // a fault that kills a node would hide that it has exited
		return err
	}
	heals, err := n.inject(ctx, n.next(), nil)
	if err == nil && len(heals) > 0 && n.random.IntN(4) == 0 {
		if f, ok := n.nextNetworkFault(); ok {
			n.sleep(ctx, n.between(300*time.Millisecond, time.Second))
			heals, err = n.inject(ctx, f, heals)
		}
	}
	if len(heals) > 0 && err == nil {
		n.sleep(ctx, n.between(300*time.Millisecond, 3500*time.Millisecond))
	}
	for _, heal := range heals {
		err = errors.Join(err, heal())
	}
	if err != nil {
		return err
	}
	return n.restartStopped(ctx)
}

func (n *nemesis) inject(ctx context.Context, f fault, heals []func() error) ([]func() error, error) {
	what, heal, err := f.inject(ctx, n)
	if err != nil {
		return heals, fmt.Errorf("%s: %w", f.name, err)
	}
	n.done[f.name]++
	n.say("%s: %s", f.name, what)
	if heal != nil {
		heals = append(heals, heal)
	}
	return heals, nil
}

// restartStopped starts the members that are not running, and replaces those that have lost their data.
func (n *nemesis) restartStopped(ctx context.Context) error {
	for _, m := range n.cluster.current() {
		err, ended := m.reap()
		switch {
		case !ended:
		case m.removed():
			if err := n.noteRemoved(m); err != nil {
				return err
			}
		case m.corrupted: // the node noticed the damage late
			n.lost = append(n.lost, m)
		case m.lastLogged("it is an old copy"):
			n.found = append(n.found, history.Violation{Check: "restart", What: fmt.Sprintf(
				"%s has all that it has synced, but is taken for an old copy; its log: %s", m.Name, m.logFile())})
			n.lost = append(n.lost, m)
		default:
			n.problem("%s exited unexpectedly: %v; its log: %s", m.Name, err, m.logFile())
		}
	}
	ctx = context.WithoutCancel(ctx)
	lost := n.lost
	n.lost = nil
	if err := each(slices.DeleteFunc(n.cluster.current(), func(m *node) bool { return slices.Contains(lost, m) }),
		func(m *node) error { return m.startUnlessRemoved(ctx) }); err != nil {
		return err
	}
	for _, m := range n.cluster.current() {
		if !m.running() && !slices.Contains(lost, m) && m.removed() {
			m.kill()
			if err := n.noteRemoved(m); err != nil {
				return err
			}
		}
	}
	for _, m := range lost {
		if err := n.replace(ctx, m); err != nil {
			return err
		}
	}
	return n.cluster.startMembers(ctx)
}

// reconcile starts and stops nodes to match the leader's list of members. A membership
// change without a reply may or may not have been made.
func (n *nemesis) reconcile(ctx context.Context) error {
	leader := n.leader()
	if n.cluster.single || leader == nil {
		return nil
	}
	s, err := n.watch.poll(ctx, leader)
	if err != nil || !s.Serving {
		return nil // retried after the next round
	}
	members := map[string]bool{}
	for _, m := range s.Members {
		members[m.Name] = true
	}
	for _, m := range n.cluster.nodes {
		if n.cluster.members[m.Name] && !members[m.Name] {
			m.stop(n.timeout(stopTimeout))
			if err := n.noteRemoved(m); err != nil {
				return err
			}
		}
	}
	n.cluster.members = members
	return n.cluster.startMembers(ctx)
}

// noteRemoved records that a node has been removed, although its removal got no reply, and wipes it.
func (n *nemesis) noteRemoved(m *node) error {
	n.say("%s has left after all", m.Name)
	delete(n.cluster.members, m.Name)
	return m.wipe()
}

func (n *nemesis) problem(format string, args ...any) {
	text := fmt.Sprintf(format, args...)
	n.problems = append(n.problems, text)
	n.say("PROBLEM: %s", text)
}

func (n *nemesis) between(least, most time.Duration) time.Duration {
	return least + time.Duration(n.random.Int64N(int64(most-least)))
}

func (n *nemesis) sleep(ctx context.Context, d time.Duration) {
	select {
	case <-ctx.Done():
	case <-time.After(d):
	}
}

// victim picks the leader half of the time, if it is known, and otherwise a random member.
func (n *nemesis) victim() *node {
	if n.random.IntN(2) == 0 {
		if leader := n.leader(); leader != nil {
			return leader
		}
	}
	return n.any()
}

// leader returns the last known leader, or nil.
func (n *nemesis) leader() *node {
	name := n.watch.leader()
	for _, m := range n.cluster.current() {
		if m.Name == name {
			return m
		}
	}
	return nil
}

// any picks a random member.
func (n *nemesis) any() *node { return n.anyExcept(nil) }

// anyExcept picks a random member that is not other.
func (n *nemesis) anyExcept(other *node) *node {
	nodes := slices.DeleteFunc(n.cluster.current(), func(m *node) bool { return m == other })
	return nodes[n.random.IntN(len(nodes))]
}

// others returns all members except the given one.
func (n *nemesis) others(but *node) []*node {
	return slices.DeleteFunc(n.cluster.current(), func(m *node) bool { return m == but })
}
