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

// A nemesis breaks things, one after another, now and then two at once.
type nemesis struct {
	cluster *cluster
	watch   *watch
	random  *rand.Rand
	clients int
	busy    bool    // see Config
	deck    []fault // of these each is drawn once before any is drawn again
	drawn   int
	grants  func(context.Context) bool // asks for a free key once
	say     func(format string, args ...any)

	lost     []*node        // they lost their data, and are to be replaced
	done     map[string]int // faults by kind
	problems []string       // what a fault showed to be wrong
	found    []history.Violation
}

// A fault breaks something. It returns what it did, and how it is undone; a
// nil heal is a fault that is over when it returns.
type fault struct {
	name        string
	single      bool // it makes sense with one server
	image       bool // it needs disks that can fail
	networkOnly bool // it is about the network alone, so that it may overlap with any other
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

// timeout returns how long something may take that should take at most d.
func (n *nemesis) timeout(d time.Duration) time.Duration {
	if n.busy {
		return d + servertest.Patience
	}
	return d
}

// Faults are the names of what a run can do to a cluster.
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

// nextNetworkFault draws a fault that may overlap with any other; false if there is none.
func (n *nemesis) nextNetworkFault() (fault, bool) {
	networkFaults := slices.DeleteFunc(slices.Clone(n.deck), func(f fault) bool { return !f.networkOnly })
	if len(networkFaults) == 0 {
		return fault{}, false
	}
	return networkFaults[n.random.IntN(len(networkFaults))], true
}

// round does one fault, or two that overlap, and undoes them. It returns an
// error when the tools fail, not when the cluster does.
func (n *nemesis) round(ctx context.Context) error {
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

// restartStopped starts the members that do not run.
func (n *nemesis) restartStopped(ctx context.Context) error {
	for _, m := range n.cluster.current() {
		err, ended := m.reap()
		switch {
		case !ended:
		case m.removed():
			if err := n.noteRemoved(m); err != nil {
				return err
			}
		case m.corrupted: // it noticed late
			n.lost = append(n.lost, m)
		default:
			n.problem("%s exited unexpectedly: %v; its log: %s", m.Name, err, m.logFile())
		}
	}
	ctx = context.WithoutCancel(ctx)
	lost := n.lost
	n.lost = nil
	if err := each(slices.DeleteFunc(n.cluster.current(), func(m *node) bool { return slices.Contains(lost, m) }),
		func(m *node) error { return m.start(ctx) }); err != nil {
		return err
	}
	for _, m := range lost {
		if err := n.replace(ctx, m); err != nil {
			return err
		}
	}
	return n.cluster.startMembers(ctx)
}

// reconcile makes members and processes agree with what the leader says: of a
// change that was not answered it is not known whether it was made.
func (n *nemesis) reconcile(ctx context.Context) error {
	leader := n.leader()
	if n.cluster.single || leader == nil {
		return nil
	}
	s, err := n.watch.poll(ctx, leader)
	if err != nil || !s.Serving {
		return nil // the next time, then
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

// noteRemoved notes that a node is no member any more, although its removal was not answered.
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

// victim draws a member: the leader every other time, when it is known.
func (n *nemesis) victim() *node {
	if n.random.IntN(2) == 0 {
		if leader := n.leader(); leader != nil {
			return leader
		}
	}
	return n.any()
}

// leader is the member that is known to lead, or nil.
func (n *nemesis) leader() *node {
	name := n.watch.leader()
	for _, m := range n.cluster.current() {
		if m.Name == name {
			return m
		}
	}
	return nil
}

// any draws a member.
func (n *nemesis) any() *node { return n.anyExcept(nil) }

// anyExcept draws a member that is not the given one.
func (n *nemesis) anyExcept(other *node) *node {
	nodes := slices.DeleteFunc(n.cluster.current(), func(m *node) bool { return m == other })
	return nodes[n.random.IntN(len(nodes))]
}

// others are the members but one.
func (n *nemesis) others(but *node) []*node {
	return slices.DeleteFunc(n.cluster.current(), func(m *node) bool { return m == but })
}
