package clustertest

import (
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"ticketing.example/internal/test/servertest"
)

// newFormat1Cluster returns a stopped cluster with the data that commit c961b37 wrote, with a snapshot every 100
// entries, until SIGKILL. n3 is a snapshot behind. The logs of the others add, promote and remove a member n4.
func newFormat1Cluster(t *testing.T) *servertest.Cluster {
	const network = "127.251.1." // the data has the peers' addresses, so tests take turns there
	awaitTurn(t, network+"1:5299")
	c := servertest.NewCluster(t, 3, fmt.Sprintf("CLUSTER_PEERS=n1=%s1:5290,n2=%[1]s2:5290,n3=%[1]s3:5290", network))
	for i, n := range c.Nodes {
		n.Host = fmt.Sprint(network, i+1)
	}
	if out, err := exec.Command("tar", "-C", filepath.Dir(c.Nodes[0].Data), "-xzf", "testdata/format1.tar.gz", "--transform=s/^held/n1.held/").CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	return c
}

// awaitTurn occupies addr until the test ends. It has no deadline, because it waits for whole tests of any process.
func awaitTurn(t *testing.T, addr string) {
	for {
		reservation, err := net.Listen("tcp", addr)
		if err == nil {
			t.Cleanup(func() { reservation.Close() })
			return
		}
		if !errors.Is(err, syscall.EADDRINUSE) {
			t.Fatal(err)
		}
		time.Sleep(10 * time.Millisecond)
	}
}

// A cluster starts on data in the first storage format, and keeps its locks and members through further crashes.
func TestFirstStorageFormatKeepsLocksAndMembers(t *testing.T) {
	t.Parallel()
	c := newFormat1Cluster(t)
	addrs := strings.Join(c.ClientAddrs(), ",")
	for _, n := range c.Nodes {
		n.Start().Kill() // before anything new is committed
	}
	c.StartAll()
	mustAcquireByCLI(t, addrs, "after-upgrade")
	for _, n := range c.Nodes {
		n.Kill() // the WAL now has both formats
	}
	leader := c.StartAll()
	servertest.Run(t, 10, "acquire", "after-upgrade", "--wait=0s", "--addr="+addrs)
	wantHeldKeysCarriedOver(t, addrs, c.Nodes[0].Data)
	mustAcquireByCLI(t, addrs, "released")
	for _, n := range c.Nodes {
		c.Until(n.Name+" has the leader's state", func() bool {
			got, want := n.Status().Hashes, leader.Status().Hashes
			return len(got) > 0 && slices.Equal(got, want)
		})
		if members, misfits := n.Members(), n.Status().Counts.Misfits; !slices.Equal(members, []string{"n1", "n2", "n3"}) || misfits != 0 {
			t.Errorf("%s has the members %v and rejected %d entries", n.Name, members, misfits)
		}
	}
}

// `serve --check` accepts intact data, and refuses the damaged or foreign data that `serve` refuses.
func TestCheckAgreesWithServe(t *testing.T) {
	t.Parallel()
	overwrite := func(path string) error {
		f, err := os.OpenFile(path, os.O_WRONLY, 0)
		if err == nil {
			defer f.Close()
			_, err = f.WriteAt(make([]byte, 64), 200)
		}
		return err
	}
	for _, c := range []struct {
		name, files string
		damage      func(path string) error
		settings    []string
	}{
		{name: "intact"},
		{name: "another cluster", settings: []string{"CLUSTER_NAME=other"}},
		{name: "no snapshot", files: "snap/*", damage: os.Remove},
		{name: "no log", files: "wal", damage: os.RemoveAll},
		{name: "corrupt snapshot", files: "snap/*", damage: overwrite},
		{name: "corrupt log", files: "wal/*", damage: overwrite},
		{name: "truncated log", files: "wal/*", damage: func(path string) error { return os.Truncate(path, 1<<20) }},
	} {
		t.Run(c.name, func(t *testing.T) {
			n := newFormat1Cluster(t).Nodes[0]
			if paths, _ := filepath.Glob(filepath.Join(n.Data, c.files)); c.damage != nil {
				if err := c.damage(paths[len(paths)-1]); err != nil {
					t.Fatal(err)
				}
			}
			wantCheckExit := func(want int) {
				cmd := n.Command(c.settings...)
				cmd.Args = append(cmd.Args, "--check")
				if out, _ := cmd.CombinedOutput(); cmd.ProcessState.ExitCode() != want || want != 0 && !strings.Contains(string(out), n.Data) {
					t.Errorf("%v, want %d: %s", cmd.ProcessState, want, out)
				}
			}
			if c.name == "intact" {
				wantCheckExit(0)
				n.Start()
				wantCheckExit(0)
			} else {
				wantCheckExit(1)
				servertest.Fails(t, 1, n.Command(c.settings...))
			}
		})
	}
}
