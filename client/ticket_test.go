package client_test

import (
	"context"
	"errors"
	"runtime"
	"testing"
	"time"

	"ticketing.example/client"
	"ticketing.example/client/scripted"
	"ticketing.example/codec"
	"ticketing.example/internal/test/need"
)

func TestClient_5_TicketContextEndsWithTheLease(t *testing.T) {
	inVirtualTime(t, nil, func(r *rig) {
		r.srv.Script(scripted.After(2500*ms, scripted.Grant(7)))
		ticket := r.mustAcquire("k", client.Lease(10*sec))
		if got := ticket.Deadline().Sub(r.start); got != 12*sec {
			t.Fatalf("deadline after %v", got)
		}
		ctx, cancel := ticket.Context(r.ctx)
		defer cancel()
		if deadline, ok := ctx.Deadline(); !ok || !deadline.Equal(ticket.Deadline()) {
			t.Fatal("the context has another deadline")
		}
		<-ctx.Done()
		wantDuration(t, r.elapsed(), 12*sec)
		if cause := context.Cause(ctx); cause != client.ErrLeaseExpired {
			t.Fatalf("the context's cause is %v, want %v", cause, client.ErrLeaseExpired)
		}
		if err := ctx.Err(); err != context.DeadlineExceeded {
			t.Fatalf("the context's error is %v, want %v", err, context.DeadlineExceeded)
		}
	})
	inVirtualTime(t, nil, func(r *rig) { // or with its parent, and the parent's cause
		ticket := r.mustAcquire("k", client.Lease(10*sec))
		reason := errors.New("enough")
		parent, stop := context.WithCancelCause(r.ctx)
		ctx, cancel := ticket.Context(parent)
		defer cancel()
		stop(reason)
		<-ctx.Done()
		if context.Cause(ctx) != reason {
			t.Fatal(context.Cause(ctx))
		}
		short, cancelShort := context.WithTimeout(r.ctx, sec)
		defer cancelShort()
		ctx, cancel = ticket.Context(short)
		defer cancel()
		<-ctx.Done()
		if context.Cause(ctx) != context.DeadlineExceeded {
			t.Fatal(context.Cause(ctx))
		}
	})
	if client.ClassOf(client.ErrLeaseExpired) != client.ClassNone || client.ClassOf(nil) != client.ClassNone {
		t.Fatal("a class for what is no error of a call")
	}
}

// Hold runs its function only with the key held, and sends the release however the function exits.
func TestClient_9_HoldEndsItsJob(t *testing.T) {
	failed := errors.New("fn failed")
	inVirtualTime(t, nil, func(r *rig) {
		for _, want := range []error{nil, failed} {
			ran := false
			err := r.client.Hold(r.ctx, "k", func(_ context.Context, ticket *client.Ticket) error {
				ran = true
				if r.srv.Held("k") != ticket.Token() {
					t.Error("fn runs without the key")
				}
				return want
			}, client.Lease(2*sec))
			if err != want || !ran || r.srv.Held("k") != 0 {
				t.Fatalf("error %v, ran %v, holder %d", err, ran, r.srv.Held("k"))
			}
		}
	})
	t.Run("fn's context ends before the release", func(t *testing.T) {
		inVirtualTime(t, nil, func(r *rig) {
			var held context.Context
			r.srv.Otherwise(scripted.Choose(func(f scripted.Frame) scripted.Order {
				if f.Op == codec.OpRelease && held.Err() == nil {
					t.Error("it has not ended")
				}
				return scripted.Honest()
			}))
			if err := r.client.Hold(r.ctx, "k", func(ctx context.Context, _ *client.Ticket) error { held = ctx; return nil }); err != nil {
				t.Error(err)
			}
		})
	})
	t.Run("not granted, not run", func(t *testing.T) {
		inVirtualTime(t, nil, func(r *rig) {
			r.mustAcquire("k")
			err := r.client.Hold(r.ctx, "k", func(context.Context, *client.Ticket) error {
				t.Error("fn has run")
				return nil
			}, client.Wait(0))
			wantError(t, err, client.ErrTimeout, client.ClassNotGranted)
			if _, ok := errors.AsType[*client.ReleaseError](err); ok {
				t.Fatal("it says that fn ran")
			}
		})
	})
	t.Run("Goexit", func(t *testing.T) {
		inVirtualTime(t, nil, func(r *rig) {
			done := make(chan struct{})
			go func() {
				defer close(done)
				_ = r.client.Hold(r.ctx, "k", func(context.Context, *client.Ticket) error { runtime.Goexit(); return nil })
			}()
			<-done
			if r.srv.Held("k") != 0 {
				t.Fatal("the key is still held")
			}
		})
	})
	t.Run("cancelled", func(t *testing.T) {
		inVirtualTime(t, nil, func(r *rig) {
			ctx, cancel := context.WithCancel(r.ctx)
			err := r.client.Hold(ctx, "k", func(ctx context.Context, _ *client.Ticket) error {
				cancel()
				<-ctx.Done()
				return ctx.Err()
			})
			if err != context.Canceled || r.srv.Held("k") != 0 {
				t.Fatalf("error %v, holder %d", err, r.srv.Held("k"))
			}
		})
	})
	t.Run("fn released it", func(t *testing.T) {
		inVirtualTime(t, nil, func(r *rig) {
			err := r.client.Hold(r.ctx, "k", func(ctx context.Context, ticket *client.Ticket) error { return ticket.Release(ctx) })
			if err != nil || len(r.receivedReleases()) != 1 {
				t.Fatalf("error %v, released %v", err, r.receivedReleases())
			}
		})
	})
	t.Run("the release is not answered", func(t *testing.T) {
		inVirtualTime(t, nil, func(r *rig) {
			r.srv.Script(scripted.Grant(7), scripted.Silent())
			r.srv.Otherwise(scripted.Silent())
			err := r.client.Hold(r.ctx, "k", func(context.Context, *client.Ticket) error { return nil })
			if _, ok := errors.AsType[*client.ReleaseError](err); !ok {
				t.Fatalf("error is %v, want a ReleaseError", err)
			}
			wantError(t, err, client.ErrIndeterminate, client.ClassIndeterminate)
			wantDuration(t, r.elapsed(), 5*sec)
		})
	})
}

// childCountingContext counts the contexts that are registered with it. A long-lived context would keep those in
// memory.
type childCountingContext struct {
	context.Context
	done     chan struct{}
	children int
}

func (p *childCountingContext) Done() <-chan struct{} { return p.done }

func (p *childCountingContext) AfterFunc(func()) (stop func() bool) {
	p.children++
	return func() bool { p.children--; return true }
}

func TestClient_9_HoldLeaksNoChildContext(t *testing.T) {
	inVirtualTime(t, nil, func(r *rig) {
		ctx := &childCountingContext{Context: r.ctx, done: make(chan struct{})}
		err := r.client.Hold(ctx, "k", func(held context.Context, _ *client.Ticket) error {
			_ = held.Done() // the context registers with its parent only when it is used
			if ctx.children == 0 {
				t.Error("fn's context is not below that of Hold")
			}
			return nil
		})
		if err != nil || ctx.children != 0 {
			t.Errorf("%v; %d contexts are left", err, ctx.children)
		}
	})
}

func TestClient_4_TheTokenIsTheFencingToken(t *testing.T) {
	inVirtualTime(t, nil, func(r *rig) {
		last := uint64(0)
		for range 10 {
			ticket := r.mustAcquire("k", client.Lease(sec))
			if ticket.Token() <= last {
				t.Fatalf("token %d after %d", ticket.Token(), last)
			}
			last = ticket.Token()
			time.Sleep(sec)
		}
	})
}

// Stats follows acquires from the queue to the connection, through a cancellation and a disconnect.
func TestClient_5_Stats(t *testing.T) {
	inVirtualTime(t, nil, func(r *rig) {
		wantStats := func(when string, want client.Stats) {
			r.Helper()
			if got := r.client.Stats(); got != want {
				r.Fatalf("Stats %s are\n%+v, want\n%+v", when, got, want)
			}
		}
		wantStats("of a new client", client.Stats{})
		r.srv.HangDials(1)
		unsent, leave := context.WithCancel(r.ctx)
		r.startAcquire(unsent, "k", client.Wait(60*sec))
		ctx, cancel := context.WithCancel(r.ctx)
		left := r.startAcquire(ctx, "k", client.Wait(60*sec))
		stays := r.startAcquire(r.ctx, "k", client.Wait(60*sec))
		r.sleepUntil(0)
		leave()
		r.sleepUntil(0)
		wantStats("while the dial hangs", client.Stats{Queued: 2})
		r.srv.Script(scripted.Silent(), scripted.Silent())
		r.sleepUntil(6 * sec)
		wantStats("after the acquires were sent", client.Stats{InFlight: 2, Sessions: 1, Connects: 1, Writes: 2, Frames: 2})
		cancel()
		wantReturned(t, left)
		wantStats("after one was cancelled", client.Stats{InFlight: 1, Abandoned: 1, Sessions: 1, Connects: 1, Writes: 3, Frames: 2})
		r.srv.HangDials(1)
		r.srv.Conns()[0].Cut()
		wantReturned(t, stays)
		wantStats("after the disconnect, with a cancel to send", client.Stats{Queued: 1, Connects: 1, Writes: 3, Frames: 2})
	})
}

// A connection is counted before it can answer a call. A late count shows only briefly, so the test takes many clients.
func TestClient_5_StatsCountAConnectionBeforeItIsUsable(t *testing.T) {
	need.Slow(t)
	srv := scripted.New()
	defer srv.Close()
	for i := range 2000 {
		c, err := client.New(client.Config{Addrs: []string{"server:1"}, Sessions: 1, DialContext: srv.DialContext})
		if err != nil {
			t.Fatal(err)
		}
		done := make(chan error, 1)
		go func() { done <- c.Release(t.Context(), "k", 1) }() // any call makes the client connect
		for c.Unavailable() != nil && len(done) == 0 {
			runtime.Gosched() // a sleep would miss a late count
		}
		connects := c.Stats().Connects
		answered := errors.Is(<-done, client.ErrNotHeld) // a stall can time the call out before it connects
		c.Close()
		if answered && connects == 0 {
			t.Fatalf("client %d: Connects is 0 with a usable connection, want 1", i)
		}
	}
}
