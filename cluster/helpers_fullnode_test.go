package cluster_test

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"ticketing.example/client"
	"ticketing.example/cluster"
	"ticketing.example/internal/replica"
	"ticketing.example/internal/test/servertest"
	"ticketing.example/loop"
)

// Helpers for tests with real event loops and the Go client.

// fullNode is a whole node in this process: the server that clients see, and the cluster.Node that replicates it.
type fullNode struct {
	name string
	addr string // the server's address
	cfg  cluster.Config

	srv  *loop.Server
	node *cluster.Node
	stop func()
}

// lateBoundReplica forwards turns to a node that is opened after its server has been created.
type lateBoundReplica struct{ node atomic.Pointer[cluster.Node] }

func (l *lateBoundReplica) Submit(t replica.Turn) { l.node.Load().Submit(t) }

// startFullNodes starts a cluster of n nodes, each with the given number of event loops. It does not wait for a leader.
func startFullNodes(t *testing.T, n, loops int) []*fullNode {
	t.Helper()
	var nodes []*fullNode
	var peers []cluster.Peer
	for i := range n {
		s := &fullNode{name: fmt.Sprint("n", i+1), addr: servertest.FreeAddr()}
		peers = append(peers, cluster.Peer{Name: s.name, Addr: servertest.FreeAddr()})
		nodes = append(nodes, s)
	}
	for _, s := range nodes {
		s.cfg = cluster.Config{Node: s.name, Cluster: "served", Peers: peers, Client: s.addr, Dir: servertest.DataDir(t), Loops: loops}
		s.start(t, loops)
		t.Cleanup(func() { s.stop() })
	}
	return nodes
}

// start starts or restarts the node, and sets stop.
func (s *fullNode) start(t *testing.T, loops int) {
	t.Helper()
	replica := &lateBoundReplica{}
	cfg := loop.Defaults()
	cfg.ListenAddr, cfg.Loops, cfg.MaxKeys, cfg.DrainTimeout, cfg.Replica = s.addr, loops, loop.ClusterMaxKeys, time.Second, replica
	srv, err := loop.New(cfg)
	if err != nil {
		t.Fatal(err)
	}
	node, err := cluster.Open(s.cfg)
	if err != nil {
		t.Fatal(err)
	}
	replica.node.Store(node)
	s.srv, s.node = srv, node
	ctx, cancel := context.WithCancel(context.Background())
	served, ran := make(chan error, 1), make(chan error, 1)
	go func() { served <- srv.Serve(ctx) }()
	go func() { ran <- node.Run(ctx, srv) }()
	s.stop = sync.OnceFunc(func() {
		cancel()
		if err := <-ran; err != nil && !errors.Is(err, loop.ErrStopped) {
			t.Errorf("%s: the engine: %v", s.name, err)
		}
		if err := <-served; err != nil {
			t.Errorf("%s: the server: %v", s.name, err)
		}
	})
}

// awaitLeader waits until the server of one of the nodes leads, and returns that node.
func awaitLeader(t *testing.T, nodes []*fullNode) *fullNode {
	t.Helper()
	for end := time.Now().Add(servertest.Timeout); time.Now().Before(end); time.Sleep(time.Millisecond) {
		for _, s := range nodes {
			if s.srv.Leading() != 0 {
				return s
			}
		}
	}
	t.Fatal("no node leads")
	return nil
}

// newClient returns a Go client with the addresses of all nodes. It is closed when the test ends.
func newClient(t *testing.T, nodes []*fullNode) *client.Client {
	t.Helper()
	var addrs []string
	for _, s := range nodes {
		addrs = append(addrs, s.addr)
	}
	c, err := client.New(client.Config{Addrs: addrs})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { c.Close() })
	return c
}

// mustAcquire acquires a free key. If a leader change leaves the outcome unknown, it tries again, and gets the key once
// the short lease of the first grant has expired.
func mustAcquire(t *testing.T, c *client.Client, key string) *client.Ticket {
	t.Helper()
	var ticket *client.Ticket
	var err error
	if !servertest.Until(func() bool {
		ticket, err = c.Acquire(t.Context(), key, 0, client.Lease(5*time.Second))
		return err == nil || errors.Is(err, client.ErrNotGranted)
	}) || err != nil {
		t.Fatalf("%q is not granted: %v", key, err)
	}
	return ticket
}
