package cluster

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"

	"ticketing.example/cluster/state"
	"ticketing.example/internal/test/servertest"
)

// No member is added if that would give the cluster an address that other hosts cannot use.
func TestAddMemberJudgesAllAddresses(t *testing.T) {
	n := newSteppedNode(t)
	ctx, cancel := context.WithCancel(t.Context())
	cancel() // a proposal would wait forever, because the node is not running
	for _, c := range []struct {
		first, added [2]string // peer and client address
		want         string    // the refusal; empty for none
	}{
		{[2]string{"10.0.0.1:1", "10.0.0.1:2"}, [2]string{"10.0.0.2:1", "locks.example:2"}, ""},
		{[2]string{"10.0.0.1:1", "localhost:2"}, [2]string{"10.0.0.1:3", "localhost:4"}, ""},
		{[2]string{"10.0.0.1:1", "10.0.0.1:2"}, [2]string{"10.0.0.2:1", "localhost:2"}, `client="localhost:2" leads`},
		{[2]string{"10.0.0.1:1", "10.0.0.1:2"}, [2]string{"10.0.0.2:1", "0.0.0.0:2"}, `client="0.0.0.0:2" leads`},
		{[2]string{"10.0.0.1:1", "10.0.0.1:2"}, [2]string{"[::]:1", "10.0.0.2:2"}, `peer="[::]:1" leads`},
		{[2]string{"10.0.0.1:1", "localhost:2"}, [2]string{"10.0.0.2:1", "10.0.0.2:2"}, `n1: CLUSTER_ADVERTISE_CLIENT="localhost:2" leads`},
	} {
		n.view.Store(&view{Members: []state.Member{{Name: "n1", Peer: c.first[0], Client: c.first[1]}}})
		err := n.AddMember(ctx, "n2", c.added[0], c.added[1])
		if errors.Is(err, ErrRefused) != (c.want != "") || !strings.Contains(fmt.Sprint(err), c.want) {
			t.Errorf("%+v: got %v", c, err)
		}
	}

	// Several names may stand for one host, as serve allows.
	n.cfg.Listen, n.cfg.Peers = "127.0.1.1:1", []Peer{{"n1", "one.test:1"}}
	n.view.Store(&view{Members: []state.Member{{Name: "n1", Peer: "one.test:1", Client: "127.0.1.1:2"}}})
	for peer, isRefused := range map[string]bool{"two.test:1": false, "127.0.1.2:1": true, "localhost:1": true} {
		if err := n.AddMember(ctx, "n2", peer, "127.0.1.2:2"); errors.Is(err, ErrRefused) != isRefused {
			t.Errorf("a member at %s: got %v, want a refusal: %t", peer, err, isRefused)
		}
	}
}

// The first node of a cluster that has grown still has only itself in CLUSTER_PEERS.
func TestAMemberKnowsItsPeersFromItsData(t *testing.T) {
	cfg := Config{Node: "n1", Cluster: "test", Peers: []Peer{{"n1", "10.0.0.1:5290"}}, Listen: servertest.FreeAddr(),
		Client: "10.0.0.1:5225", Dir: servertest.DataDir(t), Loops: 1, AllowInsecure: true}
	n := newSteppedNode(t, func(c *Config) { *c = cfg })
	n.mustBootstrap(t, state.Member{Name: "n2", ID: 2, Peer: "10.0.0.2:5290"})
	cfg.Dir, cfg.Listen = servertest.DataDir(t), servertest.FreeAddr()
	mustCopyDir(t, cfg.Dir, n.cfg.Dir)
	if err := CheckData(&cfg); err != nil {
		t.Fatal(err)
	}
	cfg.Client = "localhost:5225"
	restarted, openErr := Open(cfg)
	if openErr == nil {
		restarted.close()
	}
	for _, err := range []error{CheckData(&cfg), openErr} {
		if want := `CLUSTER_ADVERTISE_CLIENT="localhost:5225" leads every host to itself`; !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("got %v, want %s", err, want)
		}
	}
}
