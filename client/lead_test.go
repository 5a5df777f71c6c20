package client_test

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"time"

	"ticketing.example/client"
)

// A leader's context is cancelled ahead of its lock's final expiry, by a notice that depends on the lease and MAX_HOLD.
func TestClient_6_3_NoticeBeforeMaxHold(t *testing.T) {
	for _, c := range []struct{ lease, maxHold, notice time.Duration }{
		{60 * sec, 600 * sec, 10 * sec},
		{15 * sec, 600 * sec, 5 * sec},
		{10 * sec, 101 * sec, 10 * sec / 3},
		{30 * sec, 31 * sec, 31 * sec / 10},
		{30 * sec, 30 * sec, sec / 2},
		{30 * sec, 20 * sec, sec / 2},
		{30 * sec, 0, sec / 2},
		{sec, 10 * sec, sec / 3},
	} {
		t.Run(fmt.Sprint(c.lease, " of ", c.maxHold), func(t *testing.T) {
			inVirtualTime(t, nil, func(r *rig) {
				r.srv.MaxHold(c.maxHold)
				ctx, cancel := context.WithCancel(r.ctx)
				defer cancel()
				_ = r.client.Lead(ctx, "k", func(ctx context.Context, ticket *client.Ticket) error {
					<-ctx.Done()
					toldAt := r.elapsed()
					for r.srv.Held("k") != 0 {
						time.Sleep(time.Millisecond)
					}
					if notice := r.elapsed() - toldAt; (notice-c.notice).Abs() > 2*time.Millisecond || r.elapsed() < c.maxHold-sec {
						t.Errorf("the key is free at %v after a notice of %v, want %v", r.elapsed(), notice, c.notice)
					}
					if cause := fmt.Sprint(ticket.RenewalErr()); c.maxHold > 0 && !strings.Contains(cause, "MAX_HOLD") {
						t.Errorf("the cause is %q", cause)
					}
					cancel()
					return nil
				}, client.Lease(c.lease))
			})
		})
	}
}
