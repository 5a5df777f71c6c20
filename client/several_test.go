package client_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math"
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

// At most n clients have a slot, every client gets one, in about the order in which they
// came, and as many as there are slots work all the time.
func TestClient_6_2_Slots(t *testing.T) {
	const slots, clients, work = 3, 30, 10 * sec
	inVirtualTime(t, nil, func(r *rig) {
		var holders, maxHolders atomic.Int32
		order := make(chan int, clients)
		var wg sync.WaitGroup
		for i := range clients {
			wg.Go(func() {
				err := r.client.Do(r.ctx, "partner", 0, func(ctx context.Context, t *client.Ticket) error {
					order <- i
					n := holders.Add(1)
					defer holders.Add(-1)
					maxHolders.Store(max(maxHolders.Load(), n))
					time.Sleep(work)
					return context.Cause(ctx)
				}, client.Slots(slots), client.Wait(200*sec))
				if err != nil {
					t.Error(err)
				}
			})
			time.Sleep(ms)
		}
		wg.Wait()
		if maxHolders.Load() != slots {
			t.Errorf("%d clients had a slot at once", maxHolders.Load())
		}
		if took, best := r.elapsed(), clients/slots*work; took > best+sec {
			t.Errorf("it took %v, want %v: slots were free while clients waited", took, best)
		}
		close(order)
		at := 0
		for i := range order {
			if i > at+slots || i < at-slots {
				t.Errorf("client %d was number %d", i, at)
			}
			at++
		}
	})
}

// A caller skips its work after ErrHeld, so that must be true of every slot.
func TestClient_6_2_ErrHeldMeansAllSlots(t *testing.T) {
	for _, c := range []struct {
		name           string
		asked, waiting scripted.Order // for the second slot
		held           bool
	}{
		{"held", scripted.Honest(), scripted.Honest(), true},
		{"held, with a full queue", scripted.Honest(), scripted.Busy(), true},
		{"beyond the quota", scripted.Busy(), scripted.Busy(), false},
		{"paused", scripted.Unavailable(), scripted.Unavailable(), false},
	} {
		withMaxHold(t, func(r *rig) {
			r.srv.Hold("k/1", time.Hour)
			r.srv.Hold("k/2", time.Hour)
			r.srv.Otherwise(scripted.Choose(func(f scripted.Frame) scripted.Order {
				switch {
				case f.Op != codec.OpAcquire || f.Key != "k/2":
					return scripted.Honest()
				case f.Wait == 0:
					return c.asked
				}
				return c.waiting
			}))
			for range 10 { // the first slot is random
				if err := r.acquire(r.ctx, "k", client.Slots(2), client.Wait(0)).err; errors.Is(err, client.ErrHeld) != c.held {
					r.Fatalf("%s, without a wait: errors.Is(%v, ErrHeld) is %v, want %v", c.name, err, !c.held, c.held)
				}
			}
			err := r.acquire(r.ctx, "k", client.Slots(2), client.Wait(sec)).err
			wantError(t, err, client.ErrTimeout, client.ClassNotGranted)
			if got := errors.Is(err, client.ErrHeld); got != c.held {
				r.Fatalf("%s, with a wait: errors.Is(%q, ErrHeld) is %v, want %v", c.name, err, got, c.held)
			}
		})
	}
}

// The slot of a client that has died is free when its lease ends, and no other is lost.
func TestClient_6_2_ADeadClientsSlotExpires(t *testing.T) {
	inVirtualTime(t, nil, func(r *rig) {
		dead := r.newSecondClient()
		for range 2 {
			if _, err := dead.Acquire(r.ctx, "k", 0, client.Slots(2), client.Lease(30*sec)); err != nil {
				t.Fatal(err)
			}
		}
		waits, cancel := context.WithCancel(r.ctx)
		go func() { _, _ = dead.Acquire(waits, "k", 0, client.Slots(2), client.Wait(200*sec)) }()
		synctest.Wait()
		cancel()
		dead.Close()
		res := r.acquire(r.ctx, "k", client.Slots(2), client.Wait(0))
		wantError(t, res.err, client.ErrTimeout, client.ClassNotGranted)
		for range 2 {
			if res := r.acquire(r.ctx, "k", client.Slots(2), client.Wait(60*sec)); res.err != nil || res.returnedAt > 31*sec {
				t.Errorf("after %v: %v", res.returnedAt, res.err)
			}
		}
	})
}

// When several slots become free at once, a client takes one and gives the others back.
func TestClient_6_2_SurplusSlotsAreReleased(t *testing.T) {
	const slots = 16
	inVirtualTime(t, func(cfg *client.Config) { cfg.DialContext = delayDials(ms, cfg.DialContext) }, func(r *rig) {
		r.srv.MaxHold(time.Hour)
		other := r.newSecondClient()
		defer other.Close()
		for range slots {
			if _, err := other.Acquire(r.ctx, "k", 0, client.Slots(slots), client.Lease(10*sec), client.Wait(0)); err != nil {
				r.Fatal(err)
			}
		}
		ticket := r.mustAcquire("k", client.Slots(slots), client.Wait(60*sec), client.AutoExtend())
		time.Sleep(10 * ms) // the releases may need a new connection
		held := 0
		for i := range slots {
			if r.srv.Held(fmt.Sprint("k/", i+1)) != 0 {
				held++
			}
		}
		if held != 1 || !ticket.Held() {
			r.Fatalf("%d slots are held, want 1", held)
		}
	})
}

// A slot that may have been granted is not followed by another one: that would be two.
func TestClient_6_2_AnIndeterminateSlot(t *testing.T) {
	inVirtualTime(t, nil, func(r *rig) {
		r.srv.Script(scripted.CutAfter())
		res := r.acquire(r.ctx, "k", client.Slots(3))
		wantError(t, res.err, client.ErrIndeterminate, client.ClassIndeterminate)
	})
}

// If the connection for one slot breaks while the client waits for all slots, the call is indeterminate at once, and
// takes no other slot.
func TestClient_6_2_AnIndeterminateSlotAfterAWait(t *testing.T) {
	for apart := false; !apart; { // until the client waits for the two slots over two sessions
		inVirtualTime(t, func(cfg *client.Config) { cfg.Sessions = 2 }, func(r *rig) {
			r.srv.Hold("k/1", 5*sec)
			r.srv.Hold("k/2", 10*sec)
			ch := r.startAcquire(r.ctx, "k", client.Slots(2))
			r.sleepUntil(sec)
			waits := r.receivedFrames(codec.OpAcquire)[2:]
			apart = waits[0].Conn != waits[1].Conn
			for _, f := range waits {
				if f.Key == "k/2" {
					r.srv.Conns()[f.Conn-1].Cut()
				}
			}
			res := <-ch
			wantError(t, res.err, client.ErrIndeterminate, client.ClassIndeterminate)
			wantDuration(t, res.returnedAt, sec)
			r.sleepUntil(6 * sec)
			if r.srv.Held("k/1") != 0 {
				t.Error("the other slot is held")
			}
		})
	}
}

// The client finds out after 5 s that the server hangs, however long its wait is: it first tries
// each slot with wait 0.
func TestClient_6_2_SlotsOfAServerThatHangs(t *testing.T) {
	inVirtualTime(t, nil, func(r *rig) {
		r.srv.Otherwise(scripted.Hang())
		res := r.acquire(r.ctx, "k", client.Slots(2), client.Wait(200*sec))
		wantError(t, res.err, client.ErrIndeterminate, client.ClassIndeterminate)
		wantDuration(t, res.returnedAt, 5*sec)
	})
}

// Clients that need the same keys in any order all get them, and have them alone.
func TestClient_6_1_SeveralKeys(t *testing.T) {
	keys := []string{"a", "b", "c", "d"}
	inVirtualTime(t, nil, func(r *rig) {
		var owners [4]atomic.Int32
		var wg sync.WaitGroup
		for i := range 40 {
			wg.Go(func() {
				random := rand.New(rand.NewPCG(uint64(i), 6))
				order := random.Perm(len(keys))[:1+random.IntN(len(keys))]
				var mine []string
				for _, k := range order {
					mine = append(mine, keys[k])
				}
				err := r.client.DoAll(r.ctx, mine, sec, func(ctx context.Context, all client.Tickets) error {
					for _, k := range order {
						if n := owners[k].Add(1); n != 1 {
							t.Errorf("%d clients have %s", n, keys[k])
						}
						defer owners[k].Add(-1)
					}
					if len(all) != len(mine) || !all.Held() {
						t.Errorf("%v: %d tickets, held %v", mine, len(all), all.Held())
					}
					time.Sleep(sec)
					return ctx.Err()
				}, client.Wait(200*sec), client.Lease(250*sec))
				if err != nil {
					t.Errorf("%v: %v", mine, err)
				}
			})
		}
		wg.Wait()
	})
}

// The work on several keys ends with the first lease. A release says what went wrong with each.
func TestClient_6_1_WorkStopsAtTheFirstExpiry(t *testing.T) {
	inVirtualTime(t, nil, func(r *rig) {
		r.srv.Hold("b", 4*sec)
		all, err := r.client.AcquireAll(r.ctx, []string{"a", "b"}, 0, client.Lease(10*sec))
		if err != nil {
			t.Fatal(err)
		}
		ctx, cancel := all.Context(r.ctx)
		defer cancel()
		<-ctx.Done()
		wantDuration(t, r.elapsed(), 10*sec)
		if context.Cause(ctx) != client.ErrLeaseExpired || all.Held() || !all[1].Held() {
			t.Errorf("%v; held %v, the second %v", context.Cause(ctx), all.Held(), all[1].Held())
		}
		r.sleepUntil(10*sec + ms) // the server has ended the first lease, too
		if err := r.client.Release(r.ctx, "b", all[1].Token()); err != nil {
			t.Error(err)
		}
		err = all.Release(r.ctx)
		for _, key := range []string{"a", "b"} {
			if err == nil || !strings.Contains(err.Error(), fmt.Sprintf("release %q", key)) {
				t.Errorf("the release of %s failed, and the error is %v", key, err)
			}
		}
	})
}

// Right after a suspend, the context of several tickets is done if any one of their leases has expired.
func TestClient_6_1_WorkStopsIfOneLeaseExpiresDuringASuspend(t *testing.T) {
	for name, maxHold := range map[string]time.Duration{"not extended": 0, "extended": time.Hour} {
		inVirtualTime(t, nil, func(r *rig) {
			r.srv.MaxHold(maxHold)
			r.srv.Hold("b", 4*sec)
			all, err := r.client.AcquireAll(r.ctx, []string{"a", "b"}, 0, client.Lease(10*sec))
			if err != nil {
				t.Fatal(err)
			}
			if maxHold > 0 {
				if err := all[1].AutoExtend(r.ctx); err != nil {
					t.Fatal(err)
				}
			}
			ctx, cancel := all.Context(r.ctx)
			defer cancel()
			defer client.Suspend(7 * sec)()
			if ctx.Err() == nil {
				t.Errorf("case %q: the context is not done after the suspend, want it done", name)
			}
			if cause := context.Cause(ctx); cause != client.ErrLeaseExpired {
				t.Errorf("case %q: the context's cause is %v, want %v", name, cause, client.ErrLeaseExpired)
			}
			if all.Held() {
				t.Errorf("case %q: all.Held() is true, want false, because the first lease has expired", name)
			}
			if !all[1].Held() {
				t.Errorf("case %q: Held of the second ticket is false, want true", name)
			}
		})
	}
}

// Each key stays locked, and the error says which one did not.
func TestClient_6_1_KeepSeveralKeys(t *testing.T) {
	inVirtualTime(t, nil, func(r *rig) {
		r.srv.MaxHold(time.Hour)
		err := r.client.DoAll(r.ctx, []string{"a", "b", "c"}, 0, func(ctx context.Context, all client.Tickets) error {
			return r.client.Release(ctx, "b", all[1].Token())
		}, client.Keep(600*sec))
		if _, ok := errors.AsType[*client.ReleaseError](err); !ok || !strings.Contains(err.Error(), `keep "b"`) {
			t.Errorf("the error is %v", err)
		}
		r.sleepUntil(599 * sec)
		if r.srv.Held("a") == 0 || r.srv.Held("c") == 0 {
			t.Error("a key was free too early")
		}
	})
}

// All or none: when one key is not granted in the wait of all together, the others are
// free at once.
func TestClient_6_1_AllOrNone(t *testing.T) {
	inVirtualTime(t, nil, func(r *rig) {
		r.srv.Hold("b", 6*sec)
		r.srv.Hold("c", 100*sec)
		_, err := r.client.AcquireAll(r.ctx, []string{"c", "a", "b"}, 0, client.Wait(10*sec))
		wantError(t, err, client.ErrTimeout, client.ClassNotGranted)
		wantDuration(t, r.elapsed(), 10*sec)
		r.sleepUntil(11 * sec)
		if r.srv.Held("a") != 0 || r.srv.Held("b") != 0 {
			t.Error("a key is still held")
		}
		if got := r.receivedReleases(); len(got) != 2 || !strings.HasPrefix(got[0], "b=") {
			t.Errorf("released %v", got)
		}
		r.srv.Hold("b", 9*sec)
		_, err = r.client.AcquireAll(r.ctx, []string{"a", "b"}, 5*sec, client.Lease(10*sec))
		wantError(t, err, client.ErrIndeterminate, client.ClassIndeterminate)
		var short *client.InsufficientLeaseError
		if !errors.As(err, &short) {
			t.Errorf("error is %v, want an InsufficientLeaseError", err)
		}
		synctest.Wait() // until the keys are released
		sent := len(r.srv.Frames())
		for _, keys := range [][]string{nil, {"a", "b", "a"}, {"a", "b c"}} {
			_, err := r.client.AcquireAll(r.ctx, keys, 0)
			if class := client.ClassOf(err); class != client.ClassNotExecuted {
				t.Errorf("AcquireAll(%q) returned %v of class %v, want class %v", keys, err, class, client.ClassNotExecuted)
			}
			if got := len(r.srv.Frames()); got != sent {
				t.Errorf("after AcquireAll(%q) the server has received %d frames, want still %d", keys, got, sent)
			}
		}
	})
}

// After AcquireAll has failed, the keys that it got are not renewed. So they expire even if their release is lost.
func TestClient_6_1_TheReleaseOfTheOthersIsLost(t *testing.T) {
	inVirtualTime(t, nil, func(r *rig) {
		r.srv.MaxHold(time.Hour)
		r.srv.Otherwise(scripted.Choose(func(f scripted.Frame) scripted.Order {
			if f.Op == codec.OpRelease && f.ID != 0 {
				return scripted.Silent()
			}
			return scripted.Honest()
		}))
		r.srv.Hold("b", 100*sec)
		_, err := r.client.AcquireAll(r.ctx, []string{"a", "b"}, 0, client.Wait(sec), client.AutoExtend())
		wantError(t, err, client.ErrTimeout, client.ClassNotGranted)
		r.sleepUntil(40 * sec)
		if r.srv.Held("a") != 0 {
			t.Error("the key is locked, and has no holder")
		}
	})
}

// Lead leaves the key free, at whichever point around the grant its context is cancelled.
func TestClient_6_3_ACancelledLeadLeavesTheKeyFree(t *testing.T) {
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

func TestClient_6_3_APanicEndsTheLead(t *testing.T) {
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
func TestClient_6_3_LeadReturnsPermanentErrors(t *testing.T) {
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
	inVirtualTime(t, nil, func(r *rig) { // MAX_HOLD is 0
		wantError(t, leadWithNoWork(r, "k", client.AutoExtend()), client.ErrNoExtensions, client.ClassNotExecuted)
	})
}

// Many servers do not extend leases. Leadership then lasts for one lease, without a warning.
func TestClient_6_3_NoExtensionsAreNoWarning(t *testing.T) {
	var log bytes.Buffer
	warnings := slog.New(slog.NewTextHandler(&log, &slog.HandlerOptions{Level: slog.LevelWarn}))
	inVirtualTime(t, func(cfg *client.Config) { cfg.Logger = warnings }, func(r *rig) { // MAX_HOLD is 0
		if err := leadWithNoWork(r, "k"); err != nil {
			t.Error(err)
		}
	})
	if log.Len() != 0 {
		t.Errorf("the log says %s", &log)
	}
}

// A server that is full is asked once or twice a second.
func TestClient_6_3_CandidatesBackOffFromAFullServer(t *testing.T) {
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
								t.Error("the lead has not ended")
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

// Without a server, the releases of several keys have 5 s together.
func TestClient_6_1_ReleasesShareOneTimeout(t *testing.T) {
	inVirtualTime(t, nil, func(r *rig) {
		err := r.client.DoAll(r.ctx, []string{"a", "b", "c", "d"}, 0, func(context.Context, client.Tickets) error {
			r.srv.HangDials(math.MaxInt8)
			r.srv.Conns()[0].Cut()
			return nil
		})
		wantDuration(t, r.elapsed(), 5*sec)
		if !errors.Is(err, client.ErrIndeterminate) {
			t.Errorf("error is %v, want ErrIndeterminate", err)
		}
	})
}
