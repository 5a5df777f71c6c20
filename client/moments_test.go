package client_test

import (
	"context"
	"errors"
	"net"
	"sync/atomic"
	"testing"
	"time"

	"ticketing.example/client"
	"ticketing.example/client/scripted"
	"ticketing.example/codec"
)

// holdAndLead are the calls that run work under a lock which they extend.
var holdAndLead = map[string]func(*client.Client, context.Context, string, func(context.Context, *client.Ticket) error, ...client.Option) error{
	"Hold": (*client.Client).Hold,
	"Lead": (*client.Client).Lead,
}

// A queued renewal is not sent after its ticket's release has failed. The server returns after the release's timeout (5
// s), and before the renewal's (15 s).
func TestClient_5_3_AQueuedRenewalEndsWithAFailedRelease(t *testing.T) {
	inVirtualTime(t, nil, func(r *rig) {
		ticket := r.mustAcquire("k", client.AutoExtend())
		r.sleepUntil(9 * sec)
		r.srv.HangDials(2) // for 5 s each
		r.srv.Conns()[0].Cut()
		r.sleepUntil(10100 * ms)
		if err := ticket.Release(r.ctx); !errors.Is(err, client.ErrIndeterminate) {
			r.Fatalf("error is %v, want ErrIndeterminate", err)
		}
		r.sleepUntil(24 * sec)
		if r.wantOpenConns(1); len(r.receivedFrames(codec.OpExtend)) > 0 {
			r.Errorf("extended: %+v", r.receivedFrames(codec.OpExtend))
		}
	})
}

// After a lost grant and a redirect, the cancel still precedes the next attempt. Otherwise that attempt would time out
// behind the client's own grant.
func TestClient_8_4_AnAttemptDoesNotPassItsCancelAfterARedirect(t *testing.T) {
	inVirtualTime(t, nil, func(r *rig) {
		r.servers["leader:1"] = r.srv
		r.srv.Script(scripted.CutReply(0, scripted.Honest()))
		r.srv.Script(scripted.After(100*ms, scripted.Moved("leader:1")), scripted.Silent())
		if err := r.client.Hold(r.ctx, "k", noWork, client.Wait(0)); err != nil {
			r.Error(err)
		}
		r.wantTotalConns(3)
	})
}

func TestClient_2_13_AFrozenFormerLeaderKeepsNothingWaiting(t *testing.T) {
	inVirtualTime(t, func(cfg *client.Config) { cfg.Addrs = []string{"a:1", "b:1"} }, func(r *rig) {
		r.srv.Script(scripted.Hang())
		if err := r.client.Hold(r.ctx, "k", noWork, client.Wait(time.Hour)); err != nil {
			r.Fatal(err)
		}
		done := r.elapsed()
		r.sleepUntil(done) // the old connection closes on its own goroutine
		sessions := r.client.Stats().Sessions
		r.client.Close()
		if wantDuration(r, r.elapsed(), done); sessions != 1 {
			r.Errorf("%d sessions were open", sessions)
		}
	})
}

func TestClient_9_6_ACancellationBetweenGrantAndWorkReleases(t *testing.T) {
	for _, job := range holdAndLead {
		for _, lease := range []time.Duration{30 * sec, 250 * sec} {
			for errCalls := range 8 {
				inVirtualTime(t, nil, func(r *rig) {
					_ = job(r.client, &cancelAfterErrCalls{r.ctx, errCalls}, "k", noWork, client.Lease(lease))
					if r.sleepUntil(0); r.srv.Held("k") != 0 {
						r.Errorf("lease %v, cancelled after %d calls of Err: the key stays locked", lease, errCalls)
					}
				})
			}
		}
	}
}

func TestClient_8_5_ACancellationDoesNotWaitForTheFirstExtension(t *testing.T) {
	for _, job := range holdAndLead {
		inVirtualTime(t, nil, func(r *rig) {
			ctx, cancel := context.WithCancel(r.ctx)
			defer cancel()
			r.srv.Otherwise(onlyForOp(codec.OpExtend, scripted.Func(func(*scripted.Conn, scripted.Frame) { cancel() })))
			err := job(r.client, ctx, "k", noWork, client.Lease(250*sec))
			wantDuration(r, r.elapsed(), 0)
			if r.sleepUntil(0); !errors.Is(err, context.Canceled) || r.srv.Held("k") != 0 {
				r.Errorf("%v; held by %d", err, r.srv.Held("k"))
			}
		})
	}
}

func TestClient_4_AClosedClientOpensNoConnection(t *testing.T) {
	var dials atomic.Int32
	count := func(cfg *client.Config) {
		dial := cfg.DialContext
		cfg.DialContext = func(ctx context.Context, network, addr string) (net.Conn, error) {
			dials.Add(1)
			return dial(ctx, network, addr)
		}
	}
	inVirtualTime(t, count, func(r *rig) {
		ticket := r.mustAcquire("k")
		r.client.Close()
		_, queryErr := r.client.MaxHold(r.ctx)
		for _, err := range []error{queryErr, ticket.AutoExtend(r.ctx), ticket.Keep(r.ctx, 600*sec), ticket.Release(r.ctx)} {
			if !errors.Is(err, client.ErrClosed) {
				r.Errorf("%v, want ErrClosed", err)
			}
		}
		if r.sleepUntil(sec); dials.Load() != 1 {
			r.Errorf("%d dials after Close", dials.Load()-1)
		}
	})
}
