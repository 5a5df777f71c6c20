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

// runWithALeader checks that a command on n succeeds without the warning of no leader. It repeats a command
// that fails or warns, because an election can cause either.
func runWithALeader(t *testing.T, c *servertest.Cluster, n *servertest.Node, args ...string) (out string) {
	t.Helper()
	servertest.Conclusive(t, func() bool {
		c.AwaitLeader()
		var code int
		out, code = servertest.Output(t, append(args, "--admin-addr="+n.AdminAddr())...)
		ok := code == 0 && !strings.Contains(out, "no leader")
		if !ok {
			t.Logf("%v on %s exits with %d and says %q, want the leader's answer without a warning", args, n.Name, code, out)
		}
		return ok
	})
	return out
}

// A member without a leader knows neither of a pause, nor of the leader's clients, nor of later changes of members.
func TestMemberWithoutALeaderDoesNotReassure(t *testing.T) {
	t.Parallel()
	c := startCluster(t, 2)
	for _, n := range c.Nodes {
		wantContains(t, runWithALeader(t, c, n, "resume"), "there was no pause")
		wantContains(t, runWithALeader(t, c, n, "connections", "--old-secret"), "0 with an old secret")
		runWithALeader(t, c, n, "connections")
	}
	leader := c.AwaitLeader()
	follower := c.Follower(leader)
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
