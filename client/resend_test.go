package client_test

import (
	"testing"
	"time"

	"ticketing.example/client"
	"ticketing.example/client/scripted"
)

func TestClient_9_3_ATicketHasOneBackgroundRelease(t *testing.T) {
	inVirtualTime(t, nil, func(r *rig) {
		ticket := r.mustAcquire("k", client.AutoExtend(), client.Lease(250*time.Second))
		r.srv.Otherwise(scripted.Silent())
		r.srv.Conns()[0].Cut()
		for range 5 {
			if err := ticket.Release(r.ctx); client.ClassOf(err) != client.ClassIndeterminate {
				r.Fatalf("the release returns %v, want an indeterminate error", err)
			}
		}
		stats := r.client.Stats()
		if got := stats.CompensationsQueued + int(stats.CompensationsSent); got != 1 {
			r.Errorf("the ticket has %d background releases, want 1", got)
		}
	})
}
