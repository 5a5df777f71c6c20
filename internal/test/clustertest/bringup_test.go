package clustertest

import (
	"encoding/binary"
	"errors"
	"fmt"
	"regexp"
	"strings"
	"syscall"
	"testing"

	"ticketing.example/client"
	"ticketing.example/internal/test/servertest"
)

// Three nodes bootstrap from their environment alone. One leads, and the others redirect clients to it. A node without
// a quorum refuses requests, and a lock survives a restart of all nodes.
func TestThreeNodesBootstrapAndServe(t *testing.T) {
	t.Parallel()
	var leader *servertest.Node
	var first uint64
	c := runAndRetryAfterElection(t, func(c *servertest.Cluster) (transfers uint64, err error) {
		leader = c.AwaitLeader()
		for _, n := range c.Nodes {
			awaitReadiness(c, n, 200, "ready")
			if got := strings.Join(n.Members(), " "); got != "n1 n2 n3" {
				return 0, fmt.Errorf("%s: members %s", n.Name, got)
			}
			if n != leader {
				r := dialRaw(t, n)
				r.Acquire(0, 7, "k")
				if got, want := r.Rest(), "L"+leader.ClientAddr()+"\nM"+leader.ClientAddr()+"\n"; got != want {
					return 0, fmt.Errorf("%s, which follows, answers %q, want %q", n.Name, got, want)
				}
			}
		}
		r := dialRaw(t, leader)
		r.Acquire(0, 7, "k")
		got := r.Frame(19)
		if want := "\x00\x00\x00\x00\x00\x00\x00\x07k\n"; len(got) != 19 || got[0] != 'A' || got[9:] != want {
			return 0, fmt.Errorf("the leader answers %q, want A, a token and %q", got, want)
		}
		first = binary.BigEndian.Uint64([]byte(got[1:]))
		out := c.Run("status", "--admin-addr="+leader.AdminAddr())
		if !strings.Contains(out, "cluster ticketing: "+leader.Name+" leads, term ") || strings.Count(out, "follower") != 2 {
			return 0, fmt.Errorf("ticketing cluster status:\n%s", out)
		}
		return 0, nil
	})

	// With two of three nodes killed, the third answers only that there is no leader.
	var last *servertest.Node
	for _, n := range c.Nodes {
		if n != leader && last == nil {
			last = n
			continue
		}
		n.Kill()
	}
	c.Until("/readyz is 503 on a node that is alone", func() bool {
		code, body := last.Get("/readyz")
		return code == 503 && strings.Contains(body, "no leader")
	})
	c.Until("a node that is alone answers E no_leader", func() bool {
		r := dialRaw(t, last)
		r.Acquire(0, 8, "k")
		got := r.Rest()
		// The loops learn of the loss after /readyz does, and name a former leader until then.
		if !regexp.MustCompile(`^(L\S+\n)*(Eno_leader|M\S+)\n$`).MatchString(got) {
			t.Fatalf("a node that is alone answers %q", got)
		}
		return got == "Eno_leader\n"
	})

	// After a restart of all nodes, the lock is still held.
	last.Signal(syscall.SIGTERM)
	last.Exits(0)
	c.StartAll()
	cl := newClient(t, c)
	if !isHeld(t, cl, "k") {
		t.Error("a lock is lost")
	}
	var err error
	asked := 0
	servertest.Until(func() bool {
		err = cl.Release(t.Context(), "k", first)
		asked++
		return !errors.Is(err, client.ErrIndeterminate)
	})
	var failed *client.CallError // if it was sent twice, the first one may have released the key
	if err != nil && !(errors.Is(err, client.ErrNotHeld) && (asked > 1 || errors.As(err, &failed) && failed.Retried)) {
		t.Errorf("its token does not release it: %v", err)
	}
	if token := mustAcquireReleased(t, cl, "k").Token(); token <= first {
		t.Errorf("token %d after %d", token, first)
	}
}

// A node with another CLUSTER_NAME logs the mismatch, and does not join.
func TestTwoClustersDoNotMix(t *testing.T) {
	t.Parallel()
	c := startCluster(t, 3)
	c.AwaitLeader()
	outsider := c.Add()
	outsider.Start("CLUSTER_JOIN=true", "CLUSTER_LISTEN="+outsider.PeerAddr(), "CLUSTER_NAME=other")
	outsider.Logs(0, `is of cluster \"ticketing\"`)
	if s := outsider.Status(); s.Leader != "" {
		t.Errorf("a node of another cluster follows %s", s.Leader)
	}
}
