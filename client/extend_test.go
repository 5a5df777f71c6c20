package client_test

import (
	"context"
	"errors"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"ticketing.example/client"
	"ticketing.example/client/scripted"
	"ticketing.example/codec"
)

// Work of ten minutes under a lease of 30 s: it is extended every 10 s, the key is held
// all the time, and released at the end.
func TestClient_5_2_AutoExtend(t *testing.T) {
	inVirtualTime(t, nil, func(r *rig) {
		ticket := r.mustAcquire("k", client.AutoExtend())
		ctx, cancel := ticket.Context(r.ctx)
		defer cancel()
		if err := ticket.AutoExtend(ctx); err != nil { // renewals are enabled already
			t.Fatal(err)
		}
		for range 595 {
			time.Sleep(sec)
			if r.srv.Held("k") != ticket.Token() || !ticket.Held() || ctx.Err() != nil {
				t.Fatalf("after %v: held %v, %v", r.elapsed(), ticket.Held(), context.Cause(ctx))
			}
		}
		err := ticket.Release(r.ctx)
		if err != nil || r.srv.Held("k") != 0 {
			t.Errorf("%v; held by %d", err, r.srv.Held("k"))
		}
		if at, _ := r.receivedExtensions(); len(at) != 59 {
			t.Errorf("extended %d times: %v", len(at), at)
		}
		time.Sleep(time.Minute)
		if at, _ := r.receivedExtensions(); len(at) != 59 {
			t.Error("extended after the release")
		}
	})
}

// An extension waits for a connection and is beyond MAX_HOLD when it is sent. The answer does
// not mean that the key is lost.
func TestClient_5_3_AnExtensionThatIsSentLate(t *testing.T) {
	inVirtualTime(t, nil, func(r *rig) {
		r.srv.MaxHold(45 * sec)
		ctx, cancel := r.mustAcquire("k", client.AutoExtend()).Context(r.ctx)
		defer cancel()
		r.sleepUntil(19 * sec)
		r.srv.RefuseDials(7) // for more than a second
		r.srv.Conns()[0].Cut()
		<-ctx.Done()
		if ended := r.elapsed(); ended > 45*sec || ended < 43*sec {
			t.Errorf("the context ended after %v", ended)
		}
	})
}

// A server without MAX_HOLD says so before the work begins; others on the client's
// connection do not notice its refusal.
func TestClient_5_1_NoExtensions(t *testing.T) {
	inVirtualTime(t, nil, func(r *rig) {
		r.srv.MaxHold(0)
		r.srv.Hold("busy", 20*sec)
		waiting := r.startAcquire(r.ctx, "busy")
		synctest.Wait()
		res := r.acquire(r.ctx, "k", client.AutoExtend())
		wantError(t, res.err, client.ErrNoExtensions, client.ClassNotExecuted)
		r.sleepUntil(sec)
		if r.srv.Granted("k") != 0 {
			t.Error("the key was taken")
		}
		if res := <-waiting; res.err != nil {
			t.Error(res.err)
		}
		ticket := r.mustAcquire("k")
		if err := ticket.AutoExtend(r.ctx); !errors.Is(err, client.ErrNoExtensions) || !ticket.Held() {
			t.Errorf("%v; held %v", err, ticket.Held())
		}
	})
}

// One lost answer, a broken connection, a change of the leader and a server that is
// away for some seconds are harmless.
func TestClient_5_2_RenewalsSurviveBriefFaults(t *testing.T) {
	inVirtualTime(t, nil, func(r *rig) {
		var extensions atomic.Int32
		r.srv.Otherwise(scripted.Choose(func(f scripted.Frame) scripted.Order {
			if f.Op != codec.OpExtend {
				return scripted.Honest()
			}
			switch extensions.Add(1) {
			case 1, 6, 7:
				return scripted.Hang()
			case 3:
				return scripted.CutAfter()
			case 4:
				return scripted.Error("no_leader")
			case 5:
				r.srv.RefuseDials(20)
				return scripted.CutReply(0, scripted.Honest())
			}
			return scripted.Honest()
		}))
		ticket := r.mustAcquire("k", client.AutoExtend())
		ctx, cancel := ticket.Context(r.ctx)
		defer cancel()
		for range 200 {
			time.Sleep(sec)
			if r.srv.Held("k") != ticket.Token() || !ticket.Held() || ctx.Err() != nil {
				t.Fatalf("after %v: held %v, %v", r.elapsed(), ticket.Held(), context.Cause(ctx))
			}
		}
		if n := extensions.Load(); n < 10 {
			t.Errorf("%d extensions, want at least 10", n)
		}
		if cancel(); ctx.Err() != context.Canceled {
			t.Errorf("after cancel, the context's error is %v", ctx.Err())
		}
	})
}

// If extending fails, the context ends before another client can have the key: in time
// with the last lease, and at once when the server says that the key is lost.
func TestClient_5_3_TheContextEndsInTime(t *testing.T) {
	late := scripted.After(500*ms, scripted.Honest()) // the lease may have been extended before that
	for name, c := range map[string]struct {
		first, then scripted.Order
		ends        time.Duration
	}{
		"no answer":                   {scripted.Honest(), scripted.Silent(), 40 * sec},
		"dead connections":            {scripted.Honest(), scripted.Hang(), 40 * sec},
		"a late answer and no answer": {late, scripted.Silent(), 40 * sec},
		"not held":                    {scripted.Honest(), scripted.NotHeld(), 20 * sec},
		"an error":                    {scripted.Honest(), scripted.Error("bad_request"), 40 * sec},
	} {
		inVirtualTime(t, nil, func(r *rig) {
			r.srv.Otherwise(scripted.Choose(func(f scripted.Frame) scripted.Order {
				switch {
				case f.Op != codec.OpExtend:
					return scripted.Honest()
				case r.elapsed() < 15*sec:
					return c.first
				}
				return c.then
			}))
			ticket := r.mustAcquire("k", client.AutoExtend())
			time.Sleep(300 * ms) // so that the context's polls, one each second, do not coincide with the expiry
			ctx, cancel := ticket.Context(r.ctx)
			defer cancel()
			<-ctx.Done()
			if ended := r.elapsed(); ended != c.ends || context.Cause(ctx) != client.ErrLeaseExpired || ticket.Held() {
				t.Errorf("%s: the context ended after %v: %v", name, ended, context.Cause(ctx))
			}
		})
	}
}

// Keep: the key is locked until the given time after the grant; after an error or a panic
// it is free at once.
func TestClient_5_4_Keep(t *testing.T) {
	failed := errors.New("failed")
	for _, c := range []struct {
		maxHold, keep, work time.Duration
		err                 error
		free                time.Duration // when the key is free again
	}{
		{time.Hour, 600 * sec, 5 * sec, nil, 600 * sec},
		{time.Hour, 600 * sec, 5 * sec, failed, 5 * sec},
		{time.Hour, 10 * sec, 5 * sec, nil, 10 * sec},
		{time.Hour, 10 * sec, 15 * sec, nil, 15 * sec},
		{time.Hour, time.Hour, 5 * sec, nil, time.Hour},
		{10 * sec, 10 * sec, 5 * sec, nil, 10 * sec},
	} {
		inVirtualTime(t, nil, func(r *rig) {
			r.srv.MaxHold(c.maxHold)
			err := r.client.Hold(r.ctx, "k", func(context.Context, *client.Ticket) error {
				time.Sleep(c.work)
				return c.err
			}, client.Keep(c.keep))
			if !errors.Is(err, c.err) || r.elapsed() != c.work {
				t.Errorf("%+v: after %v: %v", c, r.elapsed(), err)
			}
			if c.free > c.work {
				r.sleepUntil(c.free - ms)
				if r.srv.Held("k") == 0 {
					t.Errorf("%+v: free too early", c)
				}
			}
			r.sleepUntil(c.free + ms)
			if r.srv.Held("k") != 0 {
				t.Errorf("%+v: held too long", c)
			}
		})
	}
	for maxHold, keep := range map[time.Duration]time.Duration{0: sec, 300 * sec: 301 * sec} {
		inVirtualTime(t, nil, func(r *rig) {
			r.srv.MaxHold(maxHold)
			err := r.client.Hold(r.ctx, "k", func(context.Context, *client.Ticket) error {
				t.Error("the work has begun, though the key cannot be kept")
				return nil
			}, client.Keep(keep))
			if client.ClassOf(err) != client.ClassNotExecuted {
				t.Errorf("MAX_HOLD %v: %v", maxHold, err)
			}
		})
	}
}

// The work ends at the instant of an extension that gets no answer, or soon after. What is sent
// for that extension does not undo Keep.
func TestClient_5_4_KeepAfterAnUnansweredExtension(t *testing.T) {
	const extension = 250*sec - 2*250*sec/3
	for i := range 20 {
		inVirtualTime(t, func(cfg *client.Config) { cfg.Sessions = 2 }, func(r *rig) {
			var hung atomic.Bool
			r.srv.Otherwise(scripted.Choose(func(f scripted.Frame) scripted.Order {
				if f.Op == codec.OpExtend && hung.CompareAndSwap(false, true) {
					return scripted.Hang()
				}
				return scripted.Honest()
			}))
			r.srv.Hold("busy", sec)
			busy := r.startAcquire(r.ctx, "busy") // calls overlap: there are two sessions
			r.mustAcquire("other")
			<-busy
			ticket := r.mustAcquire("k", client.Lease(250*sec), client.AutoExtend())
			time.Sleep(extension + time.Duration(i%2)*500*ms)
			err := ticket.Keep(r.ctx, 30*time.Minute)
			r.sleepUntil(30 * time.Minute)
			if err != nil || r.srv.Held("k") == 0 {
				t.Errorf("%v; held by %d", err, r.srv.Held("k"))
			}
		})
	}
}

// Keep succeeds although it must wait for a renewal that is answered just before the lease expires.
func TestClient_5_4_KeepAfterALateExtension(t *testing.T) {
	inVirtualTime(t, nil, func(r *rig) {
		took := 600 * ms
		r.srv.Otherwise(scripted.Choose(func(f scripted.Frame) scripted.Order {
			if f.Op == codec.OpExtend {
				defer func() { took = 200 * ms }()
				return scripted.After(took, scripted.Honest())
			}
			return scripted.Honest()
		}))
		ticket := r.mustAcquire("k", client.Lease(sec), client.AutoExtend())
		r.sleepUntil(500 * ms)
		err := ticket.Keep(r.ctx, 600*sec)
		r.sleepUntil(599 * sec)
		if err != nil || r.srv.Held("k") == 0 {
			t.Errorf("%v; held by %d", err, r.srv.Held("k"))
		}
	})
}

// Keep succeeds, and the key is freed, if the time to keep is over or nearly over.
func TestClient_5_4_KeepSucceedsWhenItsTimeIsNearlyOver(t *testing.T) {
	for _, maxHold := range []time.Duration{10 * sec, time.Hour} {
		for _, left := range []time.Duration{500 * ms, 1500 * ms} {
			inVirtualTime(t, func(cfg *client.Config) { cfg.DialContext = delayDials(sec, cfg.DialContext) }, func(r *rig) {
				r.srv.MaxHold(maxHold)
				ticket := r.mustAcquire("k") // after 1 s
				r.sleepUntil(11*sec - left)
				err := ticket.Keep(r.ctx, 10*sec)
				r.sleepUntil(12 * sec)
				if err != nil || r.srv.Held("k") != 0 {
					t.Errorf("MAX_HOLD %v, %v left: %v; held by %d", maxHold, left, err, r.srv.Held("k"))
				}
			})
		}
	}
}

// A server that refuses every extension because of MAX_HOLD does not make Keep free the key long before its time.
func TestClient_5_4_ARefusedKeepIsNoRelease(t *testing.T) {
	inVirtualTime(t, nil, func(r *rig) {
		r.srv.Otherwise(onlyForOp(codec.OpExtend, scripted.Refuse(codec.RefusalMaxHold)))
		err := r.mustAcquire("k").Keep(r.ctx, 10*sec)
		if class := client.ClassOf(err); class != client.ClassNotExecuted {
			t.Errorf("the class of %v is %v, want not executed", err, class)
		}
		r.wantLocked(true)
	})
}

// Only a ticket that does not renew needs a lease as long as its keep time.
func TestClient_5_4_TheLeaseOfAnAcquireWithKeep(t *testing.T) {
	for want, renewal := range map[time.Duration]client.Option{100 * sec: {}, 5 * sec: client.AutoExtend()} {
		inVirtualTime(t, nil, func(r *rig) {
			ticket := r.mustAcquire("k", client.Lease(5*sec), client.Keep(100*sec), renewal)
			wantDuration(t, time.Until(ticket.Deadline()), want)
		})
	}
}

// After a wait, too, the time of Keep counts from the grant. The lease counts from before it.
func TestClient_5_4_KeepAfterAWait(t *testing.T) {
	for _, maxHold := range []time.Duration{250 * sec, time.Hour} {
		for _, keep := range []time.Duration{60 * sec, 250 * sec} {
			inVirtualTime(t, nil, func(r *rig) {
				r.srv.MaxHold(maxHold)
				r.srv.Hold("k", 19*sec)
				err := r.client.Hold(r.ctx, "k", noWork, client.Wait(30*sec), client.Lease(250*sec), client.Keep(keep))
				r.sleepUntil(19*sec + keep - ms)
				early := r.srv.Held("k") == 0
				r.sleepUntil(19*sec + keep + ms)
				if late := r.srv.Held("k") != 0; err != nil || early || late {
					t.Errorf("MAX_HOLD %v, Keep %v: %v; free too early: %v, too late: %v", maxHold, keep, err, early, late)
				}
			})
		}
	}
}

// Keep sends no extension once the lease has expired. A server that has crashed could not tell that it has.
func TestClient_5_4_KeepAfterTheLease(t *testing.T) {
	inVirtualTime(t, nil, func(r *rig) {
		ticket := r.mustAcquire("k", client.Lease(sec))
		r.sleepUntil(2 * sec)
		err := ticket.Keep(r.ctx, 600*sec)
		wantError(t, err, client.ErrNotHeld, client.ClassNotExecuted)
		if at, _ := r.receivedExtensions(); len(at) != 0 {
			t.Errorf("extended after %v", at)
		}
	})
	inVirtualTime(t, nil, func(r *rig) { // the server does not answer, and the lease ends
		r.srv.Otherwise(scripted.Choose(func(f scripted.Frame) scripted.Order {
			if f.Op == codec.OpExtend {
				return scripted.Silent()
			}
			return scripted.Honest()
		}))
		ticket := r.mustAcquire("k", client.Lease(2*sec))
		r.sleepUntil(1500 * ms)
		wantError(t, ticket.Keep(r.ctx, 600*sec), client.ErrIndeterminate, client.ClassIndeterminate)
		r.sleepUntil(10 * sec)
		if at, _ := r.receivedExtensions(); len(at) != 1 {
			t.Errorf("extended after %v", at)
		}
	})
}

// answerWithErrorBetween makes a:1 answer matching requests with E and this reason, in the interval [from, to) since
// the rig's start.
func (r *rig) answerWithErrorBetween(reason string, from, to time.Duration, matches func(scripted.Frame) bool) {
	r.srv.Otherwise(scripted.Choose(func(f scripted.Frame) scripted.Order {
		if now := r.elapsed(); now >= from && now < to && matches(f) {
			return scripted.Error(reason)
		}
		return scripted.Honest()
	}))
}

// A lock survives 6 s in which every renewal gets an error.
func TestClient_5_2_ALockSurvivesSecondsOfFailedRenewals(t *testing.T) {
	for _, reason := range []string{"no_leader", "auth_failed"} {
		inVirtualTime(t, nil, func(r *rig) {
			r.answerWithErrorBetween(reason, 10*sec, 16*sec, func(f scripted.Frame) bool { return f.Op == codec.OpExtend })
			ticket := r.mustAcquire("k", client.AutoExtend())
			r.sleepUntil(60 * sec)
			if !ticket.Held() {
				t.Errorf("%s: the lease has expired", reason)
			}
		})
	}
}

// Keep fails because there is no leader. The key is free when its lease ends: the client does not
// go on extending it after Hold has returned. With a limit, the hold is no scheduled job, whose keep would go on.
func TestClient_5_4_KeepWithoutALeader(t *testing.T) {
	inVirtualTime(t, nil, func(r *rig) {
		r.answerWithErrorBetween("no_leader", 10*sec, 35*sec, func(scripted.Frame) bool { return true })
		r.mustAcquire("other", client.AutoExtend())
		err := r.client.Hold(r.ctx, "k", func(context.Context, *client.Ticket) error {
			r.sleepUntil(16 * sec)
			return nil
		}, client.Lease(200*sec), client.Keep(200*sec), client.Limit(1))
		if _, failed := errors.AsType[*client.ReleaseError](err); !failed {
			t.Errorf("Hold returned %v", err)
		}
		r.sleepUntil(700 * sec)
		if r.srv.Held("k") != 0 {
			t.Error("the key is still held")
		}
	})
}

// Keep shortens the lease. The ticket and its contexts end with it.
func TestClient_5_4_KeepEndsTheTicketEarlier(t *testing.T) {
	for name, opts := range map[string][]client.Option{"": nil, "extended": {client.AutoExtend()}} {
		inVirtualTime(t, nil, func(r *rig) {
			ticket := r.mustAcquire("k", opts...)
			ctx, cancel := ticket.Context(r.ctx)
			defer cancel()
			if err := ticket.Keep(r.ctx, 10*sec); err != nil {
				t.Fatal(err)
			}
			r.sleepUntil(10*sec - 1)
			if !ticket.Held() || ctx.Err() != nil {
				t.Errorf("%s: it ended early", name)
			}
			r.sleepUntil(10 * sec)
			if ticket.Held() || ctx.Err() == nil || context.Cause(ctx) != client.ErrLeaseExpired {
				t.Errorf("%s: the key is free, and the ticket says that it is held: %v, %v", name, ticket.Held(), ctx.Err())
			}
		})
	}
}

// An extension without an answer is not sent again after the release: a server that has
// crashed in between would lock the key again.
func TestClient_5_3_NoExtensionAfterTheRelease(t *testing.T) {
	for _, breaks := range []bool{false, true} {
		inVirtualTime(t, nil, func(r *rig) {
			r.srv.Otherwise(scripted.Choose(func(f scripted.Frame) scripted.Order {
				if f.ID != 0 && (f.Op == codec.OpExtend || f.Op == codec.OpRelease && breaks && f.Conn == 1) {
					return scripted.Silent()
				}
				return scripted.Honest()
			}))
			ticket := r.mustAcquire("k", client.AutoExtend())
			r.sleepUntil(10500 * ms)
			released := r.startRelease(r.ctx, ticket)
			r.sleepUntil(10600 * ms)
			if breaks {
				r.srv.Conns()[0].Cut() // the renewal and the release are both unanswered
			}
			r.sleepUntil(20 * sec)
			if res := wantReturned(t, released); res.err != nil {
				t.Error(res.err)
			}
			if at, _ := r.receivedExtensions(); len(at) != 1 {
				t.Errorf("extended after %v", at)
			}
		})
	}
}

// The error of a Keep that is too long names MAX_HOLD as the limit, even if the lease would cover the time.
func TestClient_5_4_KeepNamesItsTrueLimit(t *testing.T) {
	for _, maxHold := range []time.Duration{0, 60 * sec} {
		inVirtualTime(t, nil, func(r *rig) {
			r.srv.MaxHold(maxHold)
			var refusal *client.MaxHoldError
			if err := r.mustAcquire("k", client.Lease(250*sec)).Keep(r.ctx, 120*sec); !errors.As(err, &refusal) || refusal.Limit != maxHold {
				t.Errorf("error is %v, want a limit of %v", err, maxHold)
			}
		})
	}
}

// If work goes on after Keep until its lease expires, Hold's error says that Keep has stopped the renewals.
func TestClient_9_4_WorkThatOutlastsItsLeaseAfterAKeep(t *testing.T) {
	inVirtualTime(t, nil, func(r *rig) {
		err := r.client.Hold(r.ctx, "k", func(ctx context.Context, ticket *client.Ticket) error {
			defer func() { <-ctx.Done() }()
			return ticket.Keep(ctx, 600*sec)
		})
		if !errors.Is(err, client.ErrLeaseExpired) || !strings.Contains(err.Error(), "Keep has stopped the renewals") {
			t.Errorf("error is %v, want ErrLeaseExpired because Keep has stopped the renewals", err)
		}
	})
}
