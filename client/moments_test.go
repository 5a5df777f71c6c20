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

// jobs are the calls that run work under a lock which they extend.
var jobs = map[string]func(*client.Client, context.Context, string, func(context.Context, *client.Ticket) error, ...client.Option) error{
	"Hold": (*client.Client).Hold,
	"Lead": (*client.Client).Lead,
}

func atLevel2(t *testing.T, f func(r *rig)) {
	withExtensions(t, func(r *rig) {
		r.srv.Level2()
		f(r)
	})
}

// A renewal has 15 s, and a release 5 s. The server returns between the two.
func TestClient_5_3_AQueuedRenewalEndsWithAFailedRelease(t *testing.T) {
	atLevel2(t, func(r *rig) {
		ticket := r.must("k", client.AutoExtend())
		r.at(9 * sec)
		r.srv.HangDials(2) // for 5 s each
		r.srv.Conns()[0].Cut()
		r.at(10100 * ms)
		if err := ticket.Release(r.ctx); !errors.Is(err, client.ErrIndeterminate) {
			r.Fatal(err)
		}
		r.at(24 * sec)
		if r.wantOpen(1); len(r.frames(codec.OpExtend)) > 0 {
			r.Errorf("extended: %+v", r.frames(codec.OpExtend))
		}
	})
}

// Behind its own lost grant, it would time out as if another program had the key.
func TestClient_8_4_AnAttemptDoesNotPassItsCancelAfterARedirect(t *testing.T) {
	atLevel2(t, func(r *rig) {
		r.addresses["leader:1"] = r.srv
		r.srv.Script(scripted.CutReply(0, scripted.Honest()))
		r.srv.Script(scripted.After(100*ms, scripted.Moved("leader:1")), scripted.Silent())
		if err := r.c.Hold(r.ctx, "k", idle, client.Wait(0)); err != nil {
			r.Error(err)
		}
		r.wantConns(3)
	})
}

func TestClient_2_13_AFrozenFormerLeaderKeepsNothingWaiting(t *testing.T) {
	bubble(t, func(cfg *client.Config) { cfg.Addrs = []string{"a:1", "b:1"} }, func(r *rig) {
		for _, srv := range r.addresses {
			srv.Level2()
			srv.MaxHold(time.Hour)
		}
		r.srv.Script(scripted.Hang())
		if err := r.c.Hold(r.ctx, "k", idle, client.Wait(time.Hour)); err != nil {
			r.Fatal(err)
		}
		done := r.since()
		r.at(done) // the old connection closes on its own goroutine
		sessions := r.c.Stats().Sessions
		r.c.Close()
		if wantAt(r, r.since(), done); sessions != 1 {
			r.Errorf("%d sessions were open", sessions)
		}
	})
}

func TestClient_9_6_ACancellationBetweenGrantAndWorkReleases(t *testing.T) {
	for _, job := range jobs {
		for _, lease := range []time.Duration{30 * sec, 250 * sec} {
			for asked := range 8 {
				atLevel2(t, func(r *rig) {
					_ = job(r.c, &endsWhenAsked{r.ctx, asked}, "k", idle, client.Lease(lease))
					if r.at(0); r.srv.Held("k") != 0 {
						r.Errorf("lease %v, cancelled after %d calls of Err: the key stays locked", lease, asked)
					}
				})
			}
		}
	}
}

func TestClient_8_5_ACancellationDoesNotWaitForTheFirstExtension(t *testing.T) {
	for _, job := range jobs {
		atLevel2(t, func(r *rig) {
			ctx, cancel := context.WithCancel(r.ctx)
			defer cancel()
			r.srv.Otherwise(only(codec.OpExtend, scripted.Func(func(*scripted.Conn, scripted.Frame) { cancel() })))
			err := job(r.c, ctx, "k", idle, client.Lease(250*sec))
			wantAt(r, r.since(), 0)
			if r.at(0); !errors.Is(err, context.Canceled) || r.srv.Held("k") != 0 {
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
	bubble(t, count, func(r *rig) {
		ticket := r.must("k")
		r.c.Close()
		_, asked := r.c.MaxHold(r.ctx)
		for _, err := range []error{asked, ticket.AutoExtend(r.ctx), ticket.Keep(r.ctx, 600*sec), ticket.Release(r.ctx)} {
			if !errors.Is(err, client.ErrClosed) {
				r.Errorf("%v, want ErrClosed", err)
			}
		}
		if r.at(sec); dials.Load() != 1 {
			r.Errorf("%d dials after Close", dials.Load()-1)
		}
	})
}
