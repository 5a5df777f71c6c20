package chaos

import (
	"context"
	"errors"
	"fmt"
	"os/exec"
	"slices"
	"strings"
	"sync"
	"time"

	"ticketing.example/internal/test/servertest"
)

// A cluster is the nodes of a run, and the network between them.
type cluster struct {
	net     *network
	dns     *servertest.DNS // nil if nodes know each other by IP address
	nodes   []*node         // members and the spare node, which joins and leaves
	members map[string]bool
	binary  string
	dir     string
	single  bool
	disk    diskKind
}

// voters is the number of initial members.
const voters = 3

// newCluster lays out the nodes in dir without starting them.
func newCluster(binary, dir string, disk diskKind, single bool) *cluster {
	c := &cluster{net: newNetwork(), members: map[string]bool{}, binary: binary, dir: dir, single: single, disk: disk}
	count := voters + 1
	if single {
		count = 1
	}
	var first []*servertest.Member
	for i := range count {
		n := newNode(dir, i+1, disk)
		n.binary = binary
		c.nodes = append(c.nodes, n)
		if i < voters {
			first = append(first, &n.Member)
			c.members[n.Name] = true
		}
	}
	for i, n := range c.nodes {
		n.settings = []string{
			"GOTRACEBACK=all", "LOOPS=3", servertest.MoveLoops, "DRAIN_TIMEOUT=5s", "LOG_LEVEL=debug", "MAX_HOLD=1h",
			"LISTEN_ADDR=" + n.ClientAddr(), "ADMIN_ADDR=" + n.AdminAddr(),
		}
		if single {
			n.settings = append(n.settings, "STATE_DIR="+n.Data)
			continue
		}
		known := first
		if i >= voters {
			known = append(slices.Clip(first), &n.Member)
			n.settings = append(n.settings, "CLUSTER_JOIN=true")
		}
		n.settings = append(n.settings, "CLUSTER_NAME=chaos", "CLUSTER_ADVERTISE_CLIENT="+n.ClientAddr())
		n.settings = append(n.settings, n.Settings(servertest.Peers(known...))...)
	}
	return c
}

// current returns the nodes that are members.
func (c *cluster) current() (nodes []*node) {
	for _, n := range c.nodes {
		if c.single || c.members[n.Name] {
			nodes = append(nodes, n)
		}
	}
	return nodes
}

func (c *cluster) clientAddrs() (addrs []string) {
	for _, n := range c.nodes {
		addrs = append(addrs, n.ClientAddr())
	}
	return addrs[:min(len(addrs), voters)]
}

// start makes the disks and starts every member.
func (c *cluster) start(ctx context.Context) error {
	for _, n := range c.nodes {
		if err := n.prepare(); err != nil {
			return err
		}
	}
	if err := c.startMembers(ctx); err != nil || c.dns == nil {
		return err
	}
	return c.control(ctx, c.nodes[0], "init") // names may stand for other hosts
}

// startMembers starts every member that does not run, all at once.
func (c *cluster) startMembers(ctx context.Context) error {
	return each(c.current(), func(n *node) error { return n.start(ctx) })
}

// each calls do for all nodes concurrently.
func each(nodes []*node, do func(n *node) error) error {
	errs := make([]error, len(nodes))
	var all sync.WaitGroup
	for i, n := range nodes {
		all.Go(func() { errs[i] = do(n) })
	}
	all.Wait()
	return errors.Join(errs...)
}

// kill kills every node.
func (c *cluster) kill() {
	for _, n := range c.nodes {
		n.kill()
	}
}

// control runs `ticketing cluster` with args against the given node.
func (c *cluster) control(ctx context.Context, at *node, args ...string) error {
	ctx, cancel := context.WithTimeout(ctx, 15*time.Second)
	defer cancel()
	cmd := exec.CommandContext(ctx, c.binary, append([]string{"cluster"}, args...)...)
	cmd.Env = servertest.Environ("ADMIN_ADDR=" + at.AdminAddr())
	if out, err := cmd.CombinedOutput(); err != nil {
		return fmt.Errorf("cluster %s: %w: %s", strings.Join(args, " "), err, strings.TrimSpace(string(out)))
	}
	return nil
}
