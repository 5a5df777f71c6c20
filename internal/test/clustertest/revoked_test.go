package clustertest

import (
	"io"
	"testing"

	"ticketing.example/internal/test/servertest"
)

// An idle connection to a follower is in no list of the leader's, and could take locks after the next election.
func TestAReloadClosesARemovedSecretsConnectionsOnEveryNode(t *testing.T) {
	t.Parallel()
	file := mustWriteFileIn(t, t.TempDir(), "secrets", "kept\nleaked\n")
	c := startCluster(t, 3, "AUTH_SECRET_FILE="+file)
	leader := c.AwaitLeader()
	kept := servertest.DialRaw(t, leader.ClientAddr()).Login("kept")
	leaked := map[*servertest.Node]*servertest.Raw{}
	for _, n := range c.Nodes {
		leaked[n] = servertest.DialRaw(t, n.ClientAddr()).Login("leaked")
	}
	writeFile(t, file, "kept\n")
	for n, conn := range leaked {
		servertest.Run(t, 0, "reload", "--admin-addr="+n.AdminAddr())
		n.Logs(0, "the reload has revoked its secret")
		if _, err := io.ReadAll(conn); err != nil {
			t.Errorf("the connection to %s: %v, want its end", n.Name, err)
		}
	}
	kept.Acquire(0, 1, "k")
	if readGrantedToken(kept, "k") == 0 {
		t.Error("the connection whose secret stays gets no grant, want one")
	}
}
