package client_test

import (
	"context"
	"errors"
	"fmt"
	"math"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"ticketing.example/client"
	"ticketing.example/client/scripted"
	"ticketing.example/codec"
)

// At MAX_HOLD the context ends, no later than the server's lease and at most a second
// before. MAX_HOLD counts from the grant, although the client reads the grant 3 s later.
func TestClient_5_3_MaxHold(t *testing.T) {
	for _, maxHold := range []time.Duration{sec, 29 * sec, 31 * sec, 100 * sec, 101 * sec} {
		var network stallingNetwork
		inVirtualTime(t, network.install, func(r *rig) {
			r.srv.MaxHold(maxHold)
			r.mustAcquire("other", client.AutoExtend()) // there is a session, and MAX_HOLD is known
			network.stallRepliesFor(3 * sec)
			ticket := r.mustAcquire("k", client.AutoExtend())
			ctx, cancel := ticket.Context(r.ctx)
			defer cancel()
			<-ctx.Done()
			end := max(maxHold, 30*sec)
			if ended := r.elapsed(); ended > end || ended < end-sec || context.Cause(ctx) != client.ErrLeaseExpired {
				t.Errorf("MAX_HOLD %v: the context ended after %v: %v", maxHold, ended, context.Cause(ctx))
			}
			if r.srv.Held("k") != ticket.Token() && r.elapsed() < end {
				t.Error("the key was free before the context ended")
			}
		})
	}
}

// The last extension is repeated because its answer does not come. Then it is beyond MAX_HOLD,
// and the answer to the repetition does not mean that the key is lost.
func TestClient_5_3_AnExtensionResentBeyondMaxHold(t *testing.T) {
	inVirtualTime(t, nil, func(r *rig) {
		r.srv.MaxHold(45 * sec)
		r.srv.Otherwise(scripted.Choose(func(f scripted.Frame) scripted.Order {
			if f.Op == codec.OpExtend && r.elapsed() == 20*sec {
				return executeAndHang()
			}
			return scripted.Honest()
		}))
		ctx, cancel := r.mustAcquire("k", client.AutoExtend()).Context(r.ctx)
		defer cancel()
		<-ctx.Done()
		if ended := r.elapsed(); ended > 45*sec || ended < 44*sec {
			t.Errorf("the context ended after %v", ended)
		}
	})
}

// Each connection reports MAX_HOLD, so the client sends no query, and notices a restart without that setting.
func TestClient_5_1_MaxHoldComesWithEachConnection(t *testing.T) {
	inVirtualTime(t, nil, func(r *rig) {
		r.mustAcquire("a", client.AutoExtend())
		if maxHold, err := r.client.MaxHold(r.ctx); maxHold != 24*time.Hour || err != nil {
			t.Errorf("MaxHold returns %v and %v, want 24h and no error", maxHold, err)
		}
		if sent := r.srv.Frames(); len(sent) != 1 {
			t.Errorf("the server has received %+v, want only the acquire", sent)
		}
		r.srv.MaxHold(0)
		r.srv.Conns()[0].Cut()
		synctest.Wait()
		wantError(t, r.acquire(r.ctx, "b", client.AutoExtend()).err, client.ErrNoExtensions, client.ClassNotExecuted)
		if maxHold, err := r.client.MaxHold(r.ctx); maxHold != 0 || err != nil {
			t.Errorf("after the restart, MaxHold returns %v and %v, want 0 and no error", maxHold, err)
		}
	})
}

func TestClient_5_1_MaxHoldIsTheLeaders(t *testing.T) {
	inVirtualTime(t, nil, func(r *rig) {
		r.srv.MaxHold(2 * time.Hour) // this server has lost leadership
		r.srv.Greeting("none no_nonce\nMb:1\n")
		r.srv.Otherwise(scripted.Moved("b:1"))
		r.srvB.MaxHold(time.Hour)
		if maxHold, err := r.client.MaxHold(r.ctx); maxHold != time.Hour || err != nil {
			t.Errorf("MaxHold returns %v and %v, want the second server's 1h and no error", maxHold, err)
		}
	})
}

// The first server is silent. The client has time to ask the second one.
func TestClient_5_1_MaxHoldMovesOnFromASilentServer(t *testing.T) {
	inVirtualTime(t, func(cfg *client.Config) { cfg.Addrs = []string{"a:1", "b:1"} }, func(r *rig) {
		r.srv.Greeting("")
		r.srvB.MaxHold(time.Hour)
		maxHold, err := r.client.MaxHold(r.ctx)
		if err != nil {
			t.Errorf("MaxHold has failed: %v", err)
		}
		if maxHold != time.Hour {
			t.Errorf("MAX_HOLD is %v, want that of the second server, %v", maxHold, time.Hour)
		}
	})
}

func TestClient_5_1_TheContextEndsMaxHold(t *testing.T) {
	for name, silent := range map[string]func(r *rig){
		"no connection": func(r *rig) { r.srv.HangDials(1) },
		"no greeting":   func(r *rig) { r.srv.Greeting("") },
		"no answer":     func(r *rig) { r.srv.Script(scripted.Stall(0)) },
	} {
		inVirtualTime(t, nil, func(r *rig) {
			silent(r)
			ctx, cancel := context.WithTimeout(r.ctx, sec)
			defer cancel()
			if _, err := r.client.MaxHold(ctx); !errors.Is(err, context.DeadlineExceeded) {
				t.Errorf("%s: error is %v, want the context's", name, err)
			}
			wantDuration(t, r.elapsed(), sec)
		})
	}
}

func TestClient_5_1_InAnOutageMaxHoldReturnsThePreviousValue(t *testing.T) {
	inVirtualTime(t, nil, func(r *rig) {
		r.mustAcquire("k")
		r.srv.HangDials(math.MaxInt8)
		r.srv.Conns()[0].Cut()
		synctest.Wait()
		if maxHold, err := r.client.MaxHold(r.ctx); maxHold != 24*time.Hour || err != nil {
			t.Errorf("MaxHold returns %v and %v, want 24h and no error", maxHold, err)
		}
	})
}

// A Keep for all of MAX_HOLD succeeds, although network delay puts its extension slightly beyond that limit.
func TestClient_5_4_KeepForMaxHold(t *testing.T) {
	inVirtualTime(t, nil, func(r *rig) {
		r.srv.MaxHold(600 * sec)
		r.srv.Otherwise(scripted.Choose(func(f scripted.Frame) scripted.Order {
			if f.Op == codec.OpExtend {
				return scripted.After(100*ms, scripted.Honest())
			}
			return scripted.Honest()
		}))
		ticket := r.mustAcquire("k")
		r.sleepUntil(5 * sec)
		err := ticket.Keep(r.ctx, 600*sec)
		r.sleepUntil(598 * sec)
		if err != nil || r.srv.Held("k") == 0 {
			t.Errorf("%v; held by %d", err, r.srv.Held("k"))
		}
	})
}

// A job follows a lower MAX_HOLD, but no raise. Its errors name the limit that has ended it.
func TestClient_9_4_ErrorsNameTheMaxHoldThatApplied(t *testing.T) {
	inVirtualTime(t, nil, func(r *rig) {
		r.srv.MaxHold(time.Hour)
		ticket := r.mustAcquire("k", client.AutoExtend())
		ctx, cancel := ticket.Context(r.ctx)
		defer cancel()
		for _, maxHold := range []time.Duration{2 * time.Minute, time.Hour} {
			r.srv.MaxHold(maxHold)
			for _, conn := range r.srv.Conns() { // as in a restart
				conn.Cut()
			}
			time.Sleep(25 * sec) // two renewals
		}
		<-ctx.Done()
		if ended := r.elapsed(); ended > 2*time.Minute {
			t.Errorf("the context has ended after %v, want at most the lower MAX_HOLD of 2m0s", ended)
		}

		const want = "MAX_HOLD of 2m0s has ended the lock; a raise helps only later jobs"
		if err := ticket.RenewalErr(); !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("RenewalErr is %v, want it to contain %q", err, want)
		}
		time.Sleep(2 * sec) // the server's lease expires too
		if err := ticket.Release(r.ctx); !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("the error of the release is %v, want it to contain %q", err, want)
		}
	})
}

// A lower MAX_HOLD counts as soon as the client knows it, and not only from the next renewal.
func TestClient_5_1_AtMaxHoldFollowsALowerMaxHoldAtOnce(t *testing.T) {
	inVirtualTime(t, nil, func(r *rig) {
		r.srv.MaxHold(time.Hour)
		ticket := r.mustAcquire("k", client.AutoExtend(), client.Lease(30*sec))
		if ticket.AtMaxHold() {
			t.Error("AtMaxHold is true under a MAX_HOLD of 1h, want false")
		}

		r.srv.MaxHold(30 * sec)
		r.srv.Conns()[0].Cut() // as in a restart
		synctest.Wait()
		r.mustAcquire("another", client.AutoExtend()) // the client learns the new value
		if !ticket.AtMaxHold() {
			t.Error("AtMaxHold is false under a MAX_HOLD of one lease, want true")
		}
	})
}

// The server is restarted with a lower MAX_HOLD. The contexts of old and
// new tickets end in time.
func TestClient_5_1_ALowerMaxHold(t *testing.T) {
	inVirtualTime(t, nil, func(r *rig) {
		r.srv.MaxHold(time.Hour)
		before, cancel := r.mustAcquire("before", client.AutoExtend()).Context(r.ctx)
		defer cancel()
		r.srv.MaxHold(60 * sec)
		r.srv.Conns()[0].Cut()
		synctest.Wait()
		after, cancel := r.mustAcquire("after", client.AutoExtend()).Context(r.ctx)
		defer cancel()
		for _, ctx := range []context.Context{before, after} {
			<-ctx.Done()
			if ended := r.elapsed(); ended > 60*sec+client.BackoffMin || ended < 59*sec {
				t.Errorf("a context ended after %v", ended)
			}
		}
		err := r.acquire(r.ctx, "k", client.Keep(30*time.Minute)).err
		if client.ClassOf(err) != client.ClassNotExecuted {
			t.Errorf("the key cannot be kept for so long, and the error is %v", err)
		}
	})
}

// A server is restarted without MAX_HOLD. The tickets whose leases were extended send no more extensions.
func TestClient_5_3_ARestartWithoutMaxHold(t *testing.T) {
	inVirtualTime(t, nil, func(r *rig) {
		r.srv.MaxHold(time.Hour)
		for i := range 20 {
			r.mustAcquire(fmt.Sprint("k", i), client.AutoExtend())
			time.Sleep(100 * ms)
		}
		r.srv.MaxHold(0)
		r.srv.Conns()[0].Cut()
		synctest.Wait()
		made := len(r.srv.Conns())
		r.srv.Hold("busy", 25*sec)
		r.mustAcquire("busy")
		if made = len(r.srv.Conns()) - made; made > 2 {
			t.Errorf("%d connections were made after the restart", made)
		}
		if at, _ := r.receivedExtensions(); len(at) != 0 {
			t.Errorf("extended after %v, want never", at)
		}
	})
}

// A Keep beyond MAX_HOLD is refused. The key stays locked for now, but is no longer renewed.
func TestClient_5_4_KeepBeyondMaxHoldIsRefused(t *testing.T) {
	inVirtualTime(t, nil, func(r *rig) {
		r.srv.MaxHold(time.Hour)
		r.sleepUntil(sec)
		err := r.mustAcquire("k", client.AutoExtend()).Keep(r.ctx, math.MaxInt64)
		wantError(t, err, client.ErrNotExecuted, client.ClassNotExecuted)
		early := r.srv.Held("k") == 0
		r.sleepUntil(time.Minute)
		if late := r.srv.Held("k") != 0; early || late {
			t.Errorf("free too early: %v, too late: %v", early, late)
		}
	})
}

// A hold with Keep needs both extensions and its keep time. If it can have neither, its error names the keep time.
func TestClient_8_2_KeepWithoutMaxHold(t *testing.T) {
	inVirtualTime(t, nil, func(r *rig) {
		r.srv.MaxHold(0)
		work := func(context.Context, *client.Ticket) error { return nil }
		err := r.client.Hold(r.ctx, "k", work, client.Keep(time.Hour))
		if _, ok := errors.AsType[*client.MaxHoldError](err); !ok {
			t.Errorf("error is %v, want a MaxHoldError", err)
		}
	})
}
