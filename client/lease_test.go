package client_test

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"ticketing.example/client"
	"ticketing.example/client/scripted"
	"ticketing.example/codec"
)

// A grant counts from before it was made, however late it is read.
func TestClient_2_11_TheLeaseCountsFromBeforeTheGrant(t *testing.T) {
	for _, tc := range []struct {
		name        string
		wait        time.Duration
		stall, ends time.Duration // time from the grant until the network recovers, and until the lease expires
		earliest    time.Duration // the earliest allowed expiry of the ticket; 0 if no ticket may be issued
	}{
		{"at once", 0, 3 * sec, 5 * sec, 5 * sec},
		{"at once, and over before it is read", 0, 4900 * ms, 5 * sec, 5 * sec},
		{"after a wait", 60 * sec, 3 * sec, 5 * sec, 4 * sec},
		{"after a wait, and over before it is read", 60 * sec, 8 * sec, 5 * sec, 0},
	} {
		t.Run(tc.name, func(t *testing.T) {
			var network stallingNetwork
			inVirtualTime(t, network.install, func(r *rig) {
				r.mustAcquire("other") // opens a session
				granted := time.Duration(0)
				if tc.wait > 0 {
					granted = 10*sec + 300*ms
					r.srv.Hold("k", granted)
				}
				ch := r.startAcquire(r.ctx, "k", client.Wait(tc.wait), client.Lease(5*sec))
				const before = 900 * ms // a probe is sent in that time, and its answer is late, too
				r.sleepUntil(max(0, granted-before))
				network.stallRepliesFor(tc.stall + min(granted, before))
				res := <-ch
				if tc.earliest == 0 {
					wantError(t, res.err, client.ErrIndeterminate, client.ClassIndeterminate)
					var short client.InsufficientLeaseError
					if !errors.As(res.err, &short) || short.Left != 0 {
						t.Fatal(res.err)
					}
					return
				}
				if res.err != nil {
					t.Fatal(res.err)
				}
				if ends := res.ticket.Deadline().Sub(r.start) - granted; ends > tc.ends || ends < tc.earliest {
					t.Fatalf("the ticket ends %v after the grant", ends)
				}
			})
		})
	}
}

// A call that waits less than one interval sends no probe. Of those that wait
// longer, the ones for the same key share theirs.
func TestClient_2_11_Probes(t *testing.T) {
	inVirtualTime(t, nil, func(r *rig) {
		r.srv.Hold("k", 2999*ms) // the probe interval for a lease of 30 s is 3 s
		r.mustAcquire("k")
		if got := r.probeTimes("k"); len(got) != 0 {
			t.Fatalf("probes after %v", got)
		}
	})
	inVirtualTime(t, nil, func(r *rig) {
		r.srv.Hold("k", 30*sec)
		var all []<-chan callResult
		for range 100 {
			all = append(all, r.startAcquire(r.ctx, "k", client.Wait(20*sec)))
			time.Sleep(ms)
		}
		for _, ch := range all {
			wantError(t, (<-ch).err, client.ErrTimeout, client.ClassNotGranted)
		}
		if got := r.probeTimes("k"); len(got) < 6 || len(got) > 9 {
			t.Fatalf("%d probes: %v", len(got), got)
		}
		if got := r.client.Stats().Unmatched; got != 0 {
			t.Fatalf("%d replies matched no request, want 0", got)
		}
	})
	inVirtualTime(t, nil, func(r *rig) { // many keys with a short lease get three probes per lease
		const keys = 5000
		var all []<-chan callResult
		for i := range keys {
			key := fmt.Sprint("k", i)
			r.srv.Hold(key, 30*sec)
			all = append(all, r.startAcquire(r.ctx, key, client.Wait(10*sec), client.Lease(sec)))
		}
		for _, ch := range all {
			wantError(t, (<-ch).err, client.ErrTimeout, client.ClassNotGranted)
		}
		n := len(r.receivedFrames(codec.OpRelease))
		if n < 20*keys || n > 40*keys {
			t.Fatalf("%d probes in 10 s for %d keys", n, keys)
		}
	})
}

// The server is not asked to wait longer than the caller does.
func TestClient_2_3_TheWaitEndsWithTheContext(t *testing.T) {
	for _, tc := range []struct {
		context time.Duration
		want    uint8
	}{{100 * ms, 1}, {sec, 1}, {1001 * ms, 2}, {100 * sec, 30}} {
		inVirtualTime(t, nil, func(r *rig) {
			r.srv.Hold("k", 200*sec)
			ctx, cancel := context.WithTimeout(r.ctx, tc.context)
			defer cancel()
			r.acquire(ctx, "k")
			if f := r.receivedFrames(codec.OpAcquire)[0]; f.Wait != tc.want {
				t.Errorf("with %v to go the server is to wait %d s, want %d", tc.context, f.Wait, tc.want)
			}
		})
	}
}

// A grant that is on its way when the caller leaves is released.
func TestClient_2_7_AGrantOnItsWayIsReleased(t *testing.T) {
	leaves := map[string]func(r *rig, cancel func()){
		"the caller leaves":    func(_ *rig, cancel func()) { cancel() },
		"the client is closed": func(r *rig, _ func()) { r.client.Close() },
		"the program is interrupted": func(r *rig, cancel func()) {
			cancel()
			synctest.Wait()
			r.client.Close()
		},
	}
	for name, leave := range leaves {
		t.Run(name, func(t *testing.T) {
			var network stallingNetwork
			inVirtualTime(t, network.install, func(r *rig) {
				r.srv.Hold("k", sec)
				ctx, cancel := context.WithCancel(r.ctx)
				defer cancel()
				ch := r.startAcquire(ctx, "k", client.Lease(250*sec))
				r.sleepUntil(900 * ms)
				network.stallRepliesFor(500 * ms)
				r.sleepUntil(1100 * ms)
				if r.srv.Held("k") == 0 {
					t.Fatal("it was not granted")
				}
				leave(r, cancel)
				wantError(t, (<-ch).err, client.ErrIndeterminate, client.ClassIndeterminate)
				r.sleepUntil(2 * sec)
				if r.srv.Held("k") != 0 {
					t.Fatal("the key is locked, and has no holder")
				}
			})
		})
	}
	t.Run("the verdict was overdue", func(t *testing.T) {
		var network stallingNetwork
		inVirtualTime(t, network.install, func(r *rig) {
			r.srv.Hold("k", 1900*ms)
			ch := r.startAcquire(r.ctx, "k", client.Wait(2*sec), client.Lease(250*sec))
			r.sleepUntil(sec)
			network.stallRepliesFor(8 * sec)
			wantError(t, (<-ch).err, client.ErrIndeterminate, client.ClassIndeterminate)
			r.sleepUntil(10 * sec)
			if r.srv.Held("k") != 0 {
				t.Fatal("the key is locked, and has no holder")
			}
		})
	})
}

// Held is false from the first statement after the end of the lease or the call
// of Release.
func TestTicketHeld(t *testing.T) {
	inVirtualTime(t, nil, func(r *rig) {
		ticket := r.mustAcquire("k", client.Lease(10*sec))
		ctx, cancel := ticket.Context(r.ctx)
		defer cancel()
		time.Sleep(10*sec - 1)
		if !ticket.Held() || ctx.Err() != nil {
			t.Fatal("it ended early")
		}
		time.Sleep(time.Nanosecond)
		if ticket.Held() || ctx.Err() != context.DeadlineExceeded || context.Cause(ctx) != client.ErrLeaseExpired {
			t.Fatalf("held %v, %v, %v", ticket.Held(), ctx.Err(), context.Cause(ctx))
		}
	})
	inVirtualTime(t, nil, func(r *rig) {
		ticket := r.mustAcquire("k")
		r.srv.Otherwise(scripted.Silent())
		r.srv.Conns()[0].Cut()
		ch := r.startRelease(r.ctx, ticket)
		for _, d := range []time.Duration{0, 2 * sec, 10 * sec} { // also when it was not answered
			r.sleepUntil(d)
			if ticket.Held() {
				t.Fatalf("held after %v", d)
			}
		}
		wantError(t, (<-ch).err, client.ErrIndeterminate, client.ClassIndeterminate)
	})
}

// While a machine is suspended, leases keep running and Go's clock stops. The length of the suspend is the
// difference of two clocks, which is known to a millisecond.
func TestTicketOfASuspendedMachine(t *testing.T) {
	inVirtualTime(t, nil, func(r *rig) {
		ticket := r.mustAcquire("k", client.Lease(10*sec))
		ctx, cancel := ticket.Context(r.ctx)
		defer cancel()
		quiet, cancelQuiet := ticket.Context(r.ctx)
		defer cancelQuiet()
		defer client.Suspend(9 * sec)()
		if left := time.Until(ticket.Deadline()); !ticket.Held() || ctx.Err() != nil || (left-sec).Abs() > ms {
			t.Fatalf("held %v, %v, %v left", ticket.Held(), ctx.Err(), left)
		}
		defer client.Suspend(10*sec + ms)()
		if ticket.Held() || ctx.Err() == nil || context.Cause(ctx) != client.ErrLeaseExpired {
			t.Fatalf("held %v, %v", ticket.Held(), context.Cause(ctx))
		}
		<-quiet.Done()
		if r.elapsed() > sec || context.Cause(quiet) != client.ErrLeaseExpired {
			t.Fatalf("after %v: %v", r.elapsed(), context.Cause(quiet))
		}
	})
	defer client.Suspend(time.Hour)() // before there was a client
	inVirtualTime(t, nil, func(r *rig) {
		if !r.mustAcquire("k").Held() {
			t.Error("the lease has expired at once")
		}
	})
}

// Where the wall clock tells how long the machine was suspended, it may be set back. The clock of
// the leases does not follow it.
func TestTicketWhenTheWallClockIsSetBack(t *testing.T) {
	inVirtualTime(t, nil, func(r *rig) {
		other := r.mustAcquire("other")
		defer client.Suspend(20 * sec)()
		other.Held() // the client notices it
		ticket := r.mustAcquire("k", client.Lease(10*sec))
		defer client.Suspend(15 * sec)()
		if !ticket.Held() {
			t.Error("it ended early")
		}
		r.sleepUntil(5 * sec)
		defer client.Suspend(19 * sec)() // a suspension after that counts
		if !ticket.Held() {
			t.Error("it ended early")
		}
		r.sleepUntil(6*sec + ms)
		if ticket.Held() {
			t.Error("it is held for longer than its lease")
		}
	})
}

// An acquire fails if the machine was suspended for longer than the lease while it waited. A jump of the wall clock
// alone is harmless.
func TestGrantAfterASuspension(t *testing.T) {
	for _, suspended := range []time.Duration{0, 10 * sec} {
		inVirtualTime(t, nil, func(r *rig) {
			r.srv.Hold("k", 950*ms) // the next probe comes later
			ch := r.startAcquire(r.ctx, "k", client.Lease(5*sec))
			r.sleepUntil(900 * ms)
			defer client.Suspend(suspended)()
			r.client.MoveWallClock()
			if res := <-ch; (res.err == nil) != (suspended == 0) {
				t.Errorf("suspended for %v: %v", suspended, res.err)
			}
		})
	}
}
