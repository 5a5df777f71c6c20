package clustertest

import (
	"net/http"
	"os"
	"strings"
	"testing"

	"ticketing.example/internal/test/servertest"
)

func recoverOn(n *servertest.Node) []string {
	return []string{"cluster", "recover", "--cluster-data-dir=" + n.Data, "--pause=0s"}
}

func wipe(t *testing.T, n *servertest.Node) {
	t.Helper()
	if err := os.RemoveAll(n.Data); err != nil {
		t.Fatal(err)
	}
}

func checkFails(t *testing.T, n *servertest.Node, settings ...string) string {
	t.Helper()
	cmd := n.Command(settings...)
	cmd.Args = append(cmd.Args, "--check")
	return servertest.Fails(t, 1, cmd)
}

func TestLostHostsReturnAfterARecovery(t *testing.T) {
	t.Parallel()
	c := started(t, 3)
	stop(c.Nodes...)
	first, second, survivor := c.Nodes[0], c.Nodes[1], c.Nodes[2]
	servertest.Run(t, 0, recoverOn(survivor)...)
	survivor.Start()
	const why = "was replaced by `ticketing cluster recover`"
	contains(t, endsSoon(t, first), why)
	wipe(t, first)
	awaitReadiness(c, first.Start(), http.StatusOK, "ready")
	stop(survivor, first)

	first.Start() // any member of the new cluster tells it
	contains(t, endsSoon(t, second), why)
	stop(first)
	contains(t, endsSoon(t, second), why)
	contains(t, checkFails(t, second), why)
}

func TestRecoveryOnTwoNodes(t *testing.T) {
	t.Parallel()
	c := started(t, 2)
	stop(c.Nodes...)
	for _, n := range c.Nodes {
		servertest.Run(t, 0, recoverOn(n)...)
	}
	c.Nodes[0].Start()
	c.Settled()
	servertest.Conclusive(t, func() bool {
		p, err := servertest.Launch(c.Nodes[1].Command())
		if err != nil {
			return strings.Contains(err.Error(), "for one node only")
		}
		defer p.Kill()
		c.Until("it exits, or has had no answer in time", func() bool { return !p.Running() || c.Nodes[1].Status().Serving })
		return strings.Contains(p.Log.String(), "for one node only")
	})
	acquire(t, c.Nodes[0].ClientAddr(), "key")
}
