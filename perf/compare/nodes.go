package main

import (
	"errors"
	"fmt"
	"time"

	"golang.org/x/sys/unix"

	"ticketing.example/bench/engine"
	"ticketing.example/internal/test/servertest"
)

// This file starts a Ticketing cluster and generates load on its leader.

// cluster is some nodes, each with a loopback address of its own and a log on the disk.
type cluster struct {
	nodes  []*process
	leader *process
}

func (r *rig) startCluster(binary string, settings ...string) (*cluster, error) {
	return r.startNodes(3, binary, settings...)
}

func (r *rig) startNodes(count int, binary string, settings ...string) (*cluster, error) {
	network := servertest.FreeNetwork()
	var members []*servertest.Member
	c := &cluster{}
	for i := range count {
		dir, err := r.nodeDir()
		if err != nil {
			return nil, err
		}
		members = append(members, new(servertest.NewMember(network, dir, i+1)))
	}
	for _, m := range members {
		own := append(m.Settings(servertest.Peers(members...)), "CLUSTER_NAME=compare")
		listen, err := r.listenAddrs(m.ClientAddr(), m.PeerAddr())
		if err != nil {
			return nil, err
		}
		own = append(own, "LISTEN_ADDR="+listen.client, "CLUSTER_LISTEN="+listen.peer, "CLUSTER_ADVERTISE_CLIENT="+m.ClientAddr())
		p, err := r.launch("node "+m.Name, r.withSyncDelay(servertest.Command(binary, append(own, settings...)...)))
		if err != nil {
			return nil, err
		}
		p.Client = m.ClientAddr()
		c.nodes = append(c.nodes, p)
	}
	return c, c.findLeader()
}

func (c *cluster) findLeader() error {
	for end := time.Now().Add(servertest.Timeout); time.Now().Before(end); time.Sleep(20 * time.Millisecond) {
		for _, node := range c.nodes {
			if node.gauge("cluster_leads") == 1 {
				c.leader = node
				return nil
			}
		}
	}
	last := c.nodes[len(c.nodes)-1]
	return fmt.Errorf("no node leads; the log of %s:\n%s", last.name, last.Log)
}

func cpuOf(nodes []*process) (sum time.Duration) {
	for _, p := range nodes {
		sum += p.CPU()
	}
	return sum
}

// threeNodes returns a contestant that runs w against the leader of a three-node cluster.
func threeNodes(binary string, w workload) contestant {
	return func(r *rig) (load, error) {
		c, err := r.startCluster(binary)
		return c.generate(r, w), err
	}
}

// generate returns a load of w on the leader. After a change of leader, the trial fails with errDisturbed, and the next
// one reconnects.
func (c *cluster) generate(r *rig, w workload) load {
	var g *generator
	return func(warmup, d time.Duration) (t *trial, err error) {
		if g == nil {
			if err = c.findLeader(); err == nil {
				g, err = newGenerator(c.leader, newTicketingProtocol(), w)
			}
			if err != nil {
				return nil, err
			}
			r.onClose(g.close)
		}
		pairs, followers := g.pairs, cpuOf(c.nodes)-c.leader.CPU()
		if t, err = g.run(warmup, d); isLeadershipLost(err) {
			g = nil
			return nil, fmt.Errorf("%w: %w", errDisturbed, err)
		} else if err != nil {
			return nil, err
		}
		followers = cpuOf(c.nodes) - c.leader.CPU() - followers // includes the warm-up, so scale it to the measured pairs
		t.followersCPU = followers * time.Duration(t.pairs) / time.Duration(max(1, g.pairs-pairs))
		return t, nil
	}
}

// isLeadershipLost reports whether a trial failed because the node lost leadership.
func isLeadershipLost(err error) bool {
	return errors.Is(err, errLeadershipLost) || errors.Is(err, engine.ErrEnded) || errors.Is(err, unix.ECONNRESET) || errors.Is(err, unix.EPIPE)
}
