package clustertest

import (
	"strings"
	"testing"

	"ticketing.example/internal/test/servertest"
)

// wantNotLeader checks that each command fails on n because n is not the leader.
func wantNotLeader(t *testing.T, n *servertest.Node, commands ...string) {
	t.Helper()
	const want = "this node is not the leader"
	for _, command := range commands {
		out, code := servertest.Output(t, append(strings.Fields(command), "--admin-addr="+n.AdminAddr())...)
		if code != 1 {
			t.Errorf("%s exits with %d, want 1", command, code)
		}
		if !strings.Contains(out, want) {
			t.Errorf("%s says %q, want %q", command, out, want)
		}
	}
}

// A member without a leader knows neither of a pause, nor of the leader's clients, nor of later changes of members.
func TestMemberWithoutALeaderDoesNotReassure(t *testing.T) {
	t.Parallel()
	c := startCluster(t, 2)
	leader := c.AwaitLeader()
	follower := c.Follower(leader)
	for _, n := range c.Nodes {
		wantContains(t, servertest.Run(t, 0, "resume", "--admin-addr="+n.AdminAddr()), "there was no pause")
		wantContains(t, servertest.Run(t, 0, "connections", "--old-secret", "--admin-addr="+n.AdminAddr()), "0 with an old secret")
		if out := servertest.Run(t, 0, "connections", "--admin-addr="+n.AdminAddr()); strings.Contains(out, "no leader") {
			t.Errorf("connections on %s says %q, want the leader's list without a warning", n.Name, out)
		}
	}
	leader.Kill()
	c.Until("the follower knows no leader", func() bool { return follower.Status().Leader == "" })
	wantNotLeader(t, follower, "keys", "resume", "connections --old-secret", "cluster remove n9", "cluster transfer n9",
		"cluster add "+leader.Name+" --peer="+leader.PeerAddr()+" --client="+leader.ClientAddr())
	own := servertest.Run(t, 0, "connections", "--admin-addr="+follower.AdminAddr())
	wantContains(t, own, "connections: 0 open")
	wantContains(t, own, "only this member's own")
}

// Scripts take "is not a member" to mean that a removal is done.
func TestNodeThatWaitsToJoinDoesNotAnswerForTheCluster(t *testing.T) {
	t.Parallel()
	c := startCluster(t, 1)
	waiting := c.Add()
	waiting.Start("CLUSTER_JOIN=true", "CLUSTER_LISTEN="+waiting.PeerAddr())
	wantNotLeader(t, waiting, "cluster remove n1", "cluster transfer n1", "cluster transfer", "history", "top")
	both := "--admin-addr=" + waiting.AdminAddr() + "," + c.Nodes[0].AdminAddr()
	wantContains(t, servertest.Run(t, 0, "cluster", "transfer", "n1", both), "n1 leads")
	wantContains(t, servertest.Run(t, 1, "cluster", "remove", "n9", both), "node n9 is not a member")
}
