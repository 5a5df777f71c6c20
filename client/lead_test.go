package client_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"ticketing.example/client"
	"ticketing.example/client/scripted"
	"ticketing.example/codec"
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

// Lead leaves the key free, at whichever point around the grant its context is cancelled.
func TestClient_6_1_ACancelledLeadLeavesTheKeyFree(t *testing.T) {
	for errCalls := range 5 {
		inVirtualTime(t, nil, func(r *rig) {
			_ = r.client.Lead(&cancelAfterErrCalls{r.ctx, errCalls}, "k", func(context.Context, *client.Ticket) error { return nil })
			synctest.Wait()
			if r.srv.Held("k") != 0 {
				t.Errorf("the context ends after %d calls of Err: the key stays locked without a holder", errCalls)
			}
		})
	}
}

func TestClient_6_1_APanicEndsTheLead(t *testing.T) {
	inVirtualTime(t, nil, func(r *rig) {
		defer func() {
			if got := recover(); got != "boom" || r.srv.Held("k") != 0 {
				t.Errorf("recovered %v; held by %d", got, r.srv.Held("k"))
			}
		}()
		_ = r.client.Lead(r.ctx, "k", func(context.Context, *client.Ticket) error { panic("boom") })
	})
}

// leadWithNoWork calls Lead with work that returns at once, and a timeout of one hour.
func leadWithNoWork(r *rig, key string, opts ...client.Option) error {
	ctx, cancel := context.WithTimeout(r.ctx, time.Hour)
	defer cancel()
	return r.client.Lead(ctx, key, func(context.Context, *client.Ticket) error { return nil }, opts...)
}

// Lead returns the errors that a retry cannot cure: a secret that does not match, a bad key, a closed client, or
// AutoExtend without MAX_HOLD.
func TestClient_6_1_LeadReturnsPermanentErrors(t *testing.T) {
	inVirtualTime(t, withSecret, func(r *rig) { // the server has none
		if _, ok := errors.AsType[*client.HandshakeError](leadWithNoWork(r, "k")); !ok {
			t.Error("Lead does not give up, although the client has a secret and the server has none")
		}
		wantError(t, leadWithNoWork(r, "a b"), client.ErrNotExecuted, client.ClassNotExecuted)
		r.client.Close()
		wantError(t, leadWithNoWork(r, "k"), client.ErrClosed, client.ClassNotExecuted)
	})
	inVirtualTime(t, withSecret, func(r *rig) {
		if err := r.srv.Secret([]byte("another secret")); err != nil {
			t.Fatal(err)
		}
		wantError(t, leadWithNoWork(r, "k"), client.ErrUnavailable, client.ClassNotExecuted)
	})
	inVirtualTime(t, nil, func(r *rig) {
		r.srv.MaxHold(0)
		wantError(t, leadWithNoWork(r, "k", client.AutoExtend()), client.ErrNoExtensions, client.ClassNotExecuted)
	})
}

// On a server that extends no lease, leadership lasts for one lease, without a warning.
func TestClient_6_1_NoExtensionsAreNoWarning(t *testing.T) {
	var log bytes.Buffer
	warnings := slog.New(slog.NewTextHandler(&log, &slog.HandlerOptions{Level: slog.LevelWarn}))
	inVirtualTime(t, func(cfg *client.Config) { cfg.Logger = warnings }, func(r *rig) {
		r.srv.MaxHold(0)
		if err := leadWithNoWork(r, "k"); err != nil {
			t.Error(err)
		}
	})
	if log.Len() != 0 {
		t.Errorf("the log says %s", &log)
	}
}

// A server that is full is asked once or twice a second.
func TestClient_6_1_CandidatesBackOffFromAFullServer(t *testing.T) {
	inVirtualTime(t, nil, func(r *rig) {
		r.srv.Otherwise(scripted.Busy())
		ctx, cancel := context.WithTimeout(r.ctx, 100*sec)
		defer cancel()
		_ = r.client.Lead(ctx, "k", func(context.Context, *client.Ticket) error { return nil })
		if n := len(r.receivedFrames(codec.OpAcquire)); n < 100 || n > 200 {
			t.Errorf("it was asked %d times in 100 s", n)
		}
	})
}

// Only one candidate is the leader, even when leaders stop, lose the server or die. A successor takes over
// within the lease.
func TestClient_6_3_Lead(t *testing.T) {
	for _, maxHold := range []time.Duration{0, 3 * time.Minute} {
		t.Run(fmt.Sprint("MAX_HOLD=", maxHold), func(t *testing.T) {
			inVirtualTime(t, nil, func(r *rig) {
				r.srv.MaxHold(maxHold)
				ctx, cancel := context.WithTimeout(r.ctx, 20*time.Minute)
				defer cancel()
				var leaders, leads atomic.Int32
				var free atomic.Int64 // since when there is no leader
				var wg sync.WaitGroup
				for i := range 3 {
					c := r.newSecondClient()
					defer c.Close()
					wg.Go(func() {
						random := rand.New(rand.NewPCG(uint64(i), 7))
						lead := func(f func(context.Context, *client.Ticket) error) (err error) {
							for err == nil {
								err = c.Lead(ctx, "leader", f, client.Lease(20*sec))
							}
							return err
						}
						err := lead(func(held context.Context, ticket *client.Ticket) error {
							if n := leaders.Add(1); n != 1 {
								t.Errorf("%d leaders", n)
							}
							leads.Add(1)
							if idle := r.elapsed() - time.Duration(free.Load()); idle > 21*sec {
								t.Errorf("no leader for %v", idle)
							}
							defer func() {
								free.Store(int64(r.elapsed()))
								leaders.Add(-1)
							}()
							if random.IntN(2) == 0 {
								r.srv.Conns()[0].Cut()
							}
							if d := random.IntN(3); d > 0 { // step down after a while; otherwise stay until leadership is lost
								select {
								case <-time.After(time.Duration(d) * 50 * sec):
								case <-held.Done():
								}
								return nil
							}
							<-held.Done()
							time.Sleep(400 * ms) // the work takes a moment to stop
							if ctx.Err() == nil && ticket.Held() {
								t.Error("the leadership has not ended")
							}
							return held.Err()
						})
						if err != nil && !errors.Is(err, context.DeadlineExceeded) {
							t.Error(err)
						}
					})
				}
				wg.Wait()
				if leads.Load() < 3 {
					t.Errorf("%d leads", leads.Load())
				}
			})
		})
	}
}
