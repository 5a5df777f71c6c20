package clustertest

import (
	"os"
	"syscall"
	"testing"

	"ticketing.example/internal/api"
	"ticketing.example/internal/test/need"
	"ticketing.example/internal/test/servertest"
)

func TestHealthNamesFaultsOfMembers(t *testing.T) {
	t.Parallel()
	c := startCluster(t, 3, "MAX_HOLD=1h")
	n, others := c.Nodes[2], c.Nodes[:2]
	awaitHealth(t, isHealthy, c.Nodes...)

	n.Signal(syscall.SIGSTOP)
	awaitHealth(t, reports(wantedHealth{finding: "member_down", about: n, votersThatMayStop: 0}), others...)
	wantContains(t, servertest.Run(t, 3, "health", "--admin-addr="+n.AdminAddr()), "no answer within 4s")

	n.Kill()
	n.Start("MAX_HOLD=1m")
	awaitHealth(t, reports(wantedHealth{finding: "weaker_settings", about: n, votersThatMayStop: 1}), c.Nodes...)

	n.Kill()
	n.Start("ADMIN_ADDR=") // its hellos are enough
	awaitHealth(t, isHealthy, others...)
	if err := os.RemoveAll(n.Data); err != nil {
		t.Fatal(err)
	}
	awaitHealth(t, reports(wantedHealth{finding: "data_gone", about: n, votersThatMayStop: 0}), others...)
	n.Logs(0, "the data on disk is gone")
}

func TestHealthNamesTheLeadersLimit(t *testing.T) {
	t.Parallel()
	c := startCluster(t, 3, "MAX_CONNECTIONS=1")
	awaitHealth(t, func(h *api.Health) bool {
		leader := c.AwaitLeader()
		addr := "--addr=" + leader.ClientAddr()
		servertest.Output(t, "lock", "outer", "--wait=1s", addr, "--", servertest.Program(t), "acquire", "inner", "--wait=1s", addr)
		return reports(wantedHealth{finding: "limit_reached", about: leader, votersThatMayStop: 1})(h)
	}, c.Nodes...)
}

func TestHealthNamesFaultsOfTheNetwork(t *testing.T) {
	t.Parallel()
	need.Tool(t, "nft")
	if !servertest.Isolate(t) {
		return
	}
	s := newMultiSiteCluster(t, 3)
	for _, n := range s.Nodes {
		s.startWithTLS(n)
	}
	awaitHealth(t, isHealthy, s.Nodes...)
	follower := s.nodeAfter(s.AwaitLeader())
	repair := s.cutLink(follower, s.nodeAfter(follower))
	awaitHealth(t, reports(wantedHealth{finding: "link_cut", about: follower, votersThatMayStop: 0}), s.Nodes...)
	repair()
	awaitHealth(t, isHealthy, s.Nodes...)

	leader := s.AwaitLeader()
	repair = s.dropPackets(leader, "meta length > 1000")
	awaitHealth(t, reports(wantedHealth{finding: "mtu_black_hole", about: leader, votersThatMayStop: 0}), s.Nodes...)
	repair()
	awaitHealth(t, isHealthy, s.Nodes...)

	leader = s.AwaitLeader()
	s.dropPackets(leader, "numgen random mod 100 < 15")
	awaitHealth(t, reports(wantedHealth{finding: "packet_loss", about: leader, votersThatMayStop: 0}), s.Nodes...)
}

func TestHealthFindsABlackHoleThatHellosPass(t *testing.T) {
	t.Parallel()
	need.Tool(t, "nft")
	if !servertest.Isolate(t) {
		return
	}
	s := newMultiSiteCluster(t, 3)
	leader := s.StartAll() // without TLS
	repair := s.dropPackets(leader, "meta length > 5000")
	awaitHealth(t, reports(wantedHealth{finding: "mtu_black_hole", about: leader, votersThatMayStop: 0}), s.Nodes...)
	repair()
	awaitHealth(t, isHealthy, s.Nodes...)
}

// A small cluster works on such a path, so hellos must not outgrow its packets.
func TestHellosWithoutTLSPassASmallMTU(t *testing.T) {
	t.Parallel()
	need.Tool(t, "nft")
	if !servertest.Isolate(t) {
		return
	}
	s := newMultiSiteCluster(t, 3)
	follower := s.nodeAfter(s.StartAll())
	follower.Kill()
	s.dropPackets(follower, "meta length > 1280")
	follower.Start()
	s.Until("the follower is ready", func() bool {
		status := follower.Status()
		return status.Leader != "" && status.NotReady == ""
	})
}
