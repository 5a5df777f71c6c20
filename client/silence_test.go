package client_test

import (
	"context"
	"sync/atomic"
	"testing"
	"time"

	"ticketing.example/client"
	"ticketing.example/client/scripted"
)

// A connection to the only server hangs with a call in its queue. After 10 s that call is indeterminate, and what was not
// sent goes over another connection.
func TestClient_2_12_CallsMoveOnFromAHungServer(t *testing.T) {
	for _, lease := range []time.Duration{sec, 30 * sec, 250 * sec} { // the lease also sets the probe interval
		inVirtualTime(t, nil, func(r *rig) {
			r.srv.Script(scripted.Honest(), scripted.Hang())
			r.mustAcquire("before") // the server has answered a request
			sent := r.startAcquire(r.ctx, "k", client.Wait(200*sec), client.Lease(lease))
			r.sleepUntil(9 * sec) // the unread ping blocks the writer
			queued := r.startAcquire(r.ctx, "queued", client.Wait(200*sec), client.Lease(lease))
			r.sleepUntil(10*sec - 1)
			wantStillBlocked(t, sent)
			res := <-sent
			wantError(t, res.err, client.ErrIndeterminate, client.ClassIndeterminate)
			wantDuration(t, res.returnedAt, 10*sec)
			res = <-queued
			if res.err != nil {
				t.Fatal(res.err)
			}
			wantWithinBackoffOf(t, res.returnedAt, 10*sec)
		})
	}
}

// The client finds the successor of a silent leader after 2 s. Its other session to that leader gets no more calls either.
func TestClient_2_13_EverySessionToAHungServerIsRetired(t *testing.T) {
	twoSessions := func(cfg *client.Config) { cfg.Addrs, cfg.Sessions = []string{"a:1", "b:1"}, 2 }
	inVirtualTime(t, twoSessions, func(r *rig) {
		r.srv.Otherwise(scripted.Choose(func(f scripted.Frame) scripted.Order {
			if f.Key == "k" {
				return scripted.Hang()
			}
			return scripted.Honest()
		}))
		r.srv.Hold("first", sec)
		r.srv.Hold("second", sec)
		one, two := r.startAcquire(r.ctx, "first"), r.startAcquire(r.ctx, "second")
		<-one
		<-two
		r.wantTotalConns(2)
		start := r.elapsed()
		res := r.acquire(r.ctx, "k", client.Wait(200*sec))
		wantError(t, res.err, client.ErrIndeterminate, client.ClassIndeterminate)
		wantDuration(t, res.returnedAt, start+2*sec)
		res = r.acquire(r.ctx, "k", client.Wait(200*sec))
		if res.err != nil {
			t.Fatal(res.err)
		}
		wantWithinBackoffOf(t, res.returnedAt, start+2*sec)
	})
}

// A server that is silent for less than 10 s keeps its clients.
func TestClient_2_12_ABusyServerIsWaitedFor(t *testing.T) {
	for _, tc := range []struct {
		silent time.Duration
		kept   bool
	}{{9 * sec, true}, {10*sec - 1, true}, {10*sec + 1, false}} {
		var network stallingNetwork
		inVirtualTime(t, network.install, func(r *rig) {
			r.mustAcquire("other") // opens a session
			r.srv.Hold("k", 100*sec)
			ch := r.startAcquire(r.ctx, "k", client.Wait(200*sec), client.Lease(250*sec))
			network.stallRepliesFor(tc.silent)
			res := <-ch
			if kept := res.err == nil; kept != tc.kept {
				t.Fatalf("silent for %v: %v", tc.silent, res.err)
			}
			if tc.kept {
				r.wantTotalConns(1)
			}
		})
	}
}

// While a call waits, the client pings the server about once a second. A connection on which no call waits has no traffic.
func TestClient_2_12_Pings(t *testing.T) {
	inVirtualTime(t, nil, func(r *rig) {
		r.srv.Hold("k", 20*sec+sec/2)
		ticket := r.mustAcquire("k", client.Lease(250*sec))
		before := r.client.Stats().Writes
		if before < 20 || before > 22 {
			t.Fatalf("%d writes in a wait of 20.5 s, want the hellos, the acquire and about 20 pings", before)
		}
		r.sleepUntil(200 * sec)
		if n := r.client.Stats().Writes; n != before {
			t.Fatalf("%d writes without a call, want 0", n-before)
		}
		if !ticket.Held() {
			t.Fatal("the ticket has ended")
		}
	})
}

// The client gives up a connection on which a grant is stuck. Its cancel frees the key as soon as the server can be reached.
func TestClient_2_12_TheGrantOfAServerThatGoesOnIsReleased(t *testing.T) {
	for _, stall := range []time.Duration{12 * sec, 60 * sec} {
		var network stallingNetwork
		inVirtualTime(t, network.install, func(r *rig) {
			r.mustAcquire("other") // opens a session
			r.srv.Hold("k", 8*sec)
			ch := r.startAcquire(r.ctx, "k", client.Wait(200*sec), client.Lease(250*sec))
			network.stallRepliesFor(stall)
			res := <-ch
			wantError(t, res.err, client.ErrIndeterminate, client.ClassIndeterminate)
			wantDuration(t, res.returnedAt, 10*sec)
			if r.srv.Held("k") == 0 {
				t.Fatal("it was not granted")
			}
			r.sleepUntil(stall + sec)
			if r.srv.Held("k") != 0 {
				t.Fatalf("after a stall of %v, the key is locked and has no holder", stall)
			}
			if n := r.client.Stats().Sessions; n != 1 {
				t.Fatalf("after a stall of %v, %d sessions are open, want 1", stall, n)
			}
		})
	}
}

func TestClient_8_4_AnyWaitSurvivesSeveralDroppedSessions(t *testing.T) {
	for _, wait := range []time.Duration{0, sec, 7 * sec} {
		inVirtualTime(t, func(cfg *client.Config) { cfg.Sessions = 3 }, func(r *rig) {
			var dropped atomic.Int64 // the connections up to this one
			r.srv.Otherwise(scripted.Choose(func(f scripted.Frame) scripted.Order {
				if int64(f.Conn) <= dropped.Load() {
					return scripted.Hang()
				}
				return scripted.Honest()
			}))
			var calls []<-chan callResult
			for _, key := range []string{"a", "b", "c"} {
				r.srv.Hold(key, sec)
				calls = append(calls, r.startAcquire(r.ctx, key))
			}
			for _, ended := range calls {
				<-ended
			}
			r.wantTotalConns(3)
			time.Sleep(time.Minute)
			dropped.Store(3)
			if err := r.client.Hold(r.ctx, "k", func(context.Context, *client.Ticket) error { return nil }, client.Wait(wait)); err != nil {
				t.Errorf("with a wait of %v: %v", wait, err)
			}
		})
	}
}
