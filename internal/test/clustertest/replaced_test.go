package clustertest

import (
	"net/http"
	"testing"

	"ticketing.example/internal/test/servertest"
)

// The successor would refuse to start beside a cluster from a disk that it has replaced.
func TestRecoveryOfAReplacedDisk(t *testing.T) {
	t.Parallel()
	c := started(t, 2)
	stop(c.Nodes...)
	replaced, successor := c.Nodes[0], c.Nodes[1]
	servertest.Run(t, 0, recoverOn(successor)...)
	successor.Start()
	contains(t, endsSoon(t, replaced), "was replaced")
	stop(successor)
	refusal := servertest.Run(t, 1, recoverOn(replaced)...)
	contains(t, refusal, successor.Name+" at "+successor.PeerAddr())
	contains(t, refusal, "--successor-lost")

	servertest.Run(t, 0, append(recoverOn(replaced), "--successor-lost")...)
	awaitReadiness(c, replaced.Start(), http.StatusOK, "ready")
	acquire(t, replaced.ClientAddr(), "key")
}
