package cluster

import (
	"testing"

	"ticketing.example/internal/test/servertest"
)

// Between its election and the moment when its server has the keys, a node answers no_leader.
func TestStartingLeaderIsReadyOnceItServes(t *testing.T) {
	n := byHand(t)
	n.leadsAlone(t)
	if n.Ready() {
		t.Error("ready before the server leads")
	}
	go n.calls.run(t.Context().Done())
	if !servertest.Until(n.Ready) {
		t.Error("not ready:", n.whyNotReady())
	}
}
