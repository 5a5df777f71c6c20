package deploy

import (
	"net"
	"os"
	"os/exec"
	"strings"
	"testing"
	"time"

	"ticketing.example/internal/test/servertest"
)

// node is a running server.
type node struct {
	*servertest.Server
}

func start(t testing.TB, cmd *exec.Cmd) *node {
	t.Helper()
	return &node{servertest.StartCommand(t, cmd)}
}

// clusterOfOne is the settings of a node that is a cluster by itself, with its
// data in dir.
func clusterOfOne(dir string) []string {
	m := servertest.NewMember(servertest.FreeNetwork(), dir, 1)
	return []string{
		"CLUSTER_NODE_ID=" + m.Name, "CLUSTER_PEERS=" + servertest.Peers(&m), "CLUSTER_ADVERTISE_CLIENT=" + m.ClientAddr(),
		"CLUSTER_DATA_DIR=" + dir,
	}
}

// leads waits until the node leads its cluster, and returns its metrics then.
func (n *node) leads() string {
	n.AwaitMetric("ticketing_cluster_leads", 1)
	_, text := n.Get("/metrics")
	return text
}

// manager is a socket as systemd gives one; it has what is told.
type manager struct {
	t    testing.TB
	path string
	told chan string
}

// newManager listens in dir, where anybody may tell it something.
func newManager(t testing.TB, dir string) *manager {
	t.Helper()
	m := &manager{t: t, path: dir + "/notify", told: make(chan string, 1000)}
	socket, err := net.ListenUnixgram("unixgram", &net.UnixAddr{Name: m.path, Net: "unixgram"})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { socket.Close() })
	if err := os.Chmod(m.path, 0o777); err != nil {
		t.Fatal(err)
	}
	go func() {
		buffer := make([]byte, 4096)
		for {
			n, err := socket.Read(buffer)
			if err != nil {
				return
			}
			m.told <- string(buffer[:n])
		}
	}()
	return m
}

// awaits waits until something is told that begins with text.
func (m *manager) awaits(text string) {
	m.t.Helper()
	timeout := time.After(servertest.Timeout)
	for {
		select {
		case got := <-m.told:
			if strings.HasPrefix(got, text) {
				return
			}
		case <-timeout:
			m.t.Fatalf("systemd is not told %q", text)
		}
	}
}
