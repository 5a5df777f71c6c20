package clustertest

import (
	"errors"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"go.etcd.io/etcd/server/v3/storage/wal"
	"go.etcd.io/raft/v3/raftpb"
	"go.uber.org/zap"

	"ticketing.example/client"
	"ticketing.example/internal/test/servertest"
)

// mustOpenLog reads the log of a stopped node, and opens it for appending.
func mustOpenLog(t *testing.T, n *servertest.Node) (*wal.WAL, *raftpb.HardState, []*raftpb.Entry) {
	t.Helper()
	dir := filepath.Join(n.Data, "wal")
	snapshots, err := wal.ValidSnapshotEntries(zap.NewNop(), dir)
	if err != nil {
		t.Fatal(err)
	}
	log, err := wal.Open(zap.NewNop(), dir, snapshots[len(snapshots)-1])
	if err != nil {
		t.Fatal(err)
	}
	_, hard, entries, err := log.ReadAll()
	if err != nil {
		t.Fatal(err)
	}
	return log, hard, entries
}

// newClusterThatDisagreesOnN4 returns a stopped cluster that holds the key "held", and has promoted or removed n4. Its
// logs are edited to what power cuts can leave, because a test cannot hit that moment. n4 has the longest log, and
// cannot campaign. n2 and n3 count it as a voter, so without n1 they need the vote that it refuses.
func newClusterThatDisagreesOnN4(t *testing.T, change string) *servertest.Cluster {
	c := startCluster(t, 3)
	mustAcquire(t, newClient(t, c), "held", client.Lease(250*time.Second))
	n4 := c.Add()
	c.Run("add", n4.Name, "--peer="+n4.PeerAddr(), "--client="+n4.ClientAddr())
	c.Settings = []string{"CLUSTER_JOIN=true", "CLUSTER_PEERS=" + servertest.Peers(&c.Nodes[0].Member, &c.Nodes[1].Member, &c.Nodes[2].Member, &n4.Member)}
	n4.Start()
	awaitVoters(c, c.Nodes, "n1 n2 n3 n4")
	unaware := c.Nodes[3:]
	if change == "removal" {
		c.Run("remove", n4.Name)
		awaitVoters(c, c.Nodes[:3], "n1 n2 n3")
		unaware = c.Nodes[:3]
	}
	for _, n := range c.Nodes {
		n.Kill()
	}

	common := readLogUpToLastChange(t, c.Nodes[0])
	for _, n := range c.Nodes {
		log, hard, entries := mustOpenLog(t, n)
		// Entries replace those from their index on, so the log ends with the change.
		tail := slices.DeleteFunc(slices.Clone(common), func(e *raftpb.Entry) bool { return e.GetIndex() < entries[0].GetIndex() })
		end := tail[len(tail)-1]
		hard.Commit = end.Index
		if slices.Contains(unaware, n) {
			hard.Commit = new(end.GetIndex() - 1)
		}
		if n == n4 {
			tail = append(tail, &raftpb.Entry{Term: end.Term, Index: new(end.GetIndex() + 1)})
		}
		if err := errors.Join(log.Save(hard, tail), log.Close()); err != nil {
			t.Fatal(err)
		}
	}
	return c
}

// awaitVoters waits until each node lists exactly the voters in want, and no learner.
func awaitVoters(c *servertest.Cluster, nodes []*servertest.Node, want string) {
	for _, n := range nodes {
		c.Until(n.Name+" has the voters "+want, func() bool { return strings.Join(n.Members(), " ") == want })
	}
}

// readLogUpToLastChange returns the entries of a stopped node up to the last change of the voters.
func readLogUpToLastChange(t *testing.T, n *servertest.Node) []*raftpb.Entry {
	log, _, entries := mustOpenLog(t, n)
	defer log.Close()
	for entries[len(entries)-1].GetType() == raftpb.EntryNormal {
		entries = entries[:len(entries)-1]
	}
	return entries
}

// After power cuts, the members disagree on whether n4 votes. n2, n3 and n4 still elect a leader while n1 stays down.
func TestMembersThatDisagreeElectALeader(t *testing.T) {
	t.Parallel()
	for _, change := range []string{"promotion", "removal"} {
		t.Run(change, func(t *testing.T) {
			c := newClusterThatDisagreesOnN4(t, change)
			for _, n := range c.Nodes[1:] {
				n.Start()
			}
			c.AwaitLeader()
			cl := newClient(t, c)
			mustAcquire(t, cl, "new")
			if !isHeld(t, cl, "held") {
				t.Error("the held key is free")
			}
		})
	}
}
