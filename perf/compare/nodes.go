package main

import (
	"bufio"
	"errors"
	"fmt"
	"net/http"
	"strconv"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"ticketing.example/bench/engine"
	"ticketing.example/internal/test/servertest"
)

const v3Port = ":5226"

// startNodes starts a cluster of three, each on a loopback address of its own and
// with its log in a directory of its own. What it returns is to be stopped, after
// an error too.
func startNodes(o *options, dir string) (nodes []*process, err error) {
	network := servertest.FreeNetwork()
	var members []*servertest.Member
	for i := range 3 {
		m := servertest.NewMember(network, dir, i+1)
		members = append(members, &m)
	}
	peers := servertest.Peers(members...)
	for _, m := range members {
		p, err := launch("node "+m.Name, servertest.Command(o.binary, append(m.Settings(peers), "CLUSTER_NAME=compare", "V3_ADDR="+m.Host+v3Port)...))
		if err != nil {
			return nodes, err
		}
		nodes = append(nodes, p)
	}
	return nodes, nil
}

// clusterLoad is a generator on the node that leads.
type clusterLoad struct {
	nodes []*process
	work  workload

	leader  int
	g       *generator
	latency histogram // of the generators that are no more
	moved   int
}

// run is a turn, and the CPU of a follower for each pair in it. A turn in which
// the lead is lost is begun again.
func (c *clusterLoad) run(settle, d time.Duration) (m slice, behind float64, err error) {
	for range 5 {
		if c.g == nil {
			if err = c.find(); err == nil {
				c.g, err = newGenerator(c.nodes[c.leader], newTicketingProtocol(), c.work)
			}
			if err != nil {
				c.g = nil
				return m, 0, err
			}
		}
		pairs, cpu := c.g.pairs, c.cpuBehind()
		if m, err = c.g.run(settle, d); err == nil {
			return m, micros(int64(c.cpuBehind()-cpu)) / float64(len(c.nodes)-1) / float64(max(1, c.g.pairs-pairs)), nil
		}
		c.drop()
		if !leadLost(err) {
			return m, 0, err
		}
		c.moved++
	}
	return m, 0, err
}

// leadLost reports whether a turn failed because the node lost the lead or ended.
func leadLost(err error) bool {
	return errors.Is(err, errLeadLost) || errors.Is(err, engine.ErrEnded) || errors.Is(err, unix.ECONNRESET) || errors.Is(err, unix.EPIPE)
}

// drop ends the generator and keeps its latencies.
func (c *clusterLoad) drop() {
	if c.g != nil {
		c.latency.merge(c.g.latencies())
		c.g.close()
		c.g = nil
	}
}

// find waits until a node leads.
func (c *clusterLoad) find() error {
	for end := time.Now().Add(servertest.Patience); time.Now().Before(end); time.Sleep(20 * time.Millisecond) {
		for i, p := range c.nodes {
			if n, err := countsOf(p); err == nil && n.leads {
				c.leader = i
				return nil
			}
		}
	}
	var said []error
	for _, p := range c.nodes {
		said = append(said, fmt.Errorf("%s: %s", p.name, p.Log))
	}
	return fmt.Errorf("no node leads: %w", errors.Join(said...))
}

// cpuBehind is the CPU time of all followers.
func (c *clusterLoad) cpuBehind() (sum time.Duration) {
	for i, p := range c.nodes {
		if i != c.leader {
			sum += p.CPU()
		}
	}
	return sum
}

// counts are what a node counts, as its metrics have it.
type counts struct {
	at                time.Time
	leads             bool
	entries, releases float64
	fsyncs            []bucket
}

// bucket is one of a histogram: how many took at most so long.
type bucket struct{ seconds, count float64 }

func (c *clusterLoad) counts() (all []counts, err error) {
	for _, p := range c.nodes {
		n, err := countsOf(p)
		if err != nil {
			return nil, fmt.Errorf("%s: %w; its log: %s", p.name, err, p.Log)
		}
		all = append(all, n)
	}
	return all, nil
}

func countsOf(p *process) (n counts, err error) {
	answer, err := http.Get("http://" + p.Admin + "/metrics")
	if err != nil {
		return n, err
	}
	defer answer.Body.Close()
	n.at = time.Now()
	lines := bufio.NewScanner(answer.Body)
	for lines.Scan() {
		name, text, _ := strings.Cut(lines.Text(), " ")
		v, err := strconv.ParseFloat(text, 64)
		if err != nil {
			continue // a comment
		}
		name = strings.TrimPrefix(name, "ticketing_")
		switch {
		case name == "cluster_leads":
			n.leads = v == 1
		case name == "cluster_proposals_total":
			n.entries = v
		case strings.HasPrefix(name, "releases_total"):
			n.releases += v
		case strings.HasPrefix(name, `cluster_fsync_seconds_bucket{le="`):
			le, _ := strconv.ParseFloat(strings.TrimSuffix(strings.TrimPrefix(name, `cluster_fsync_seconds_bucket{le="`), `"}`), 64)
			n.fsyncs = append(n.fsyncs, bucket{le, v})
		}
	}
	return n, lines.Err()
}

// fsyncSince is the median since then in µs, as if what is in a bucket were spread
// evenly; 0 if there was none.
func (n *counts) fsyncSince(then *counts) float64 {
	if len(n.fsyncs) == 0 || len(then.fsyncs) != len(n.fsyncs) {
		return 0
	}
	since := func(i int) float64 { return n.fsyncs[i].count - then.fsyncs[i].count }
	half := since(len(n.fsyncs)-1) / 2
	if half == 0 {
		return 0
	}
	from, below := 0.0, 0.0
	for i := range n.fsyncs {
		if c := since(i); c >= half {
			return 1e6 * (from + (n.fsyncs[i].seconds-from)*(half-below)/(c-below))
		} else {
			from, below = n.fsyncs[i].seconds, c
		}
	}
	return 0
}
