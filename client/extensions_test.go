package client_test

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"ticketing.example/client"
	"ticketing.example/client/scripted"
	"ticketing.example/codec"
)

func TestClient_7_ALongWaitIsOneAttempt(t *testing.T) {
	inVirtualTime(t, nil, func(r *rig) {
		r.srv.Hold("k", 20*time.Minute)
		ctx, cancel := context.WithTimeout(r.ctx, time.Hour)
		defer cancel()
		if res := r.acquire(ctx, "k", client.LongWait(24*time.Hour)); res.err != nil || !res.ticket.Held() {
			r.Fatal(res.err)
		}
		sent := r.receivedFrames(codec.OpAcquire)
		if len(sent) != 1 {
			r.Fatalf("the server received %d acquires, want 1", len(sent))
		}
		if sent[0].LongWait != 3600 {
			r.Fatalf("the acquire's wait is %d s, want the 3600 s until the context's deadline", sent[0].LongWait)
		}
	})
}

func TestClient_7_EachAcquireHasItsName(t *testing.T) {
	inVirtualTime(t, nil, func(r *rig) {
		long := strings.Repeat("é ", 32)
		r.mustAcquire("a", client.Name(long))
		r.mustAcquire("b")
		sent := r.receivedFrames(codec.OpAcquire)
		if sent[0].Name != long {
			r.Fatalf("holder's name with the Name option is %q, want %q", sent[0].Name, long)
		}
		if pid := fmt.Sprintf("[%d]", os.Getpid()); !strings.HasSuffix(sent[1].Name, pid) {
			r.Fatalf("holder's default name is %q, want it to end with the process ID, %q", sent[1].Name, pid)
		}
		for _, bad := range []string{long + "x", "a\nb", "\u009b", "\xff"} {
			err := r.acquire(r.ctx, "k", client.Name(bad)).err
			if want := "0..96"; !strings.Contains(fmt.Sprint(err), want) {
				r.Errorf("Acquire with the invalid name %q returned %v, want an error that contains %q", bad, err, want)
			}
		}
	})
}

// After a crash, the server learns a holder's name from its extension.
func TestClient_7_AnExtensionHasTheNameOfItsAcquire(t *testing.T) {
	inVirtualTime(t, nil, func(r *rig) {
		for _, name := range []string{"a", "b", "", "c", "d"} {
			r.mustAcquire("key"+name, client.Name(name), client.Lease(3*time.Second), client.AutoExtend())
		}
		time.Sleep(1500 * time.Millisecond)
		extended := map[string]string{}
		for _, f := range r.receivedFrames(codec.OpExtend) {
			extended[f.Key] = f.Name
		}
		for _, f := range r.receivedFrames(codec.OpAcquire) {
			if extended[f.Key] != f.Name {
				r.Errorf("%s: acquired as %q, extended as %q", f.Key, f.Name, extended[f.Key])
			}
		}
	})
}

// A set is extended and released by its token and all its keys. An extension with only one of the keys fails.
func TestClient_7_ASetByItsToken(t *testing.T) {
	inVirtualTime(t, nil, func(r *rig) {
		keys := []string{"b", "a"}
		set, err := r.client.AcquireSet(r.ctx, keys, 0)
		if err != nil || !slices.Equal(set.Keys(), []string{"a", "b"}) {
			r.Fatal(set, err)
		}
		wantError(r, r.client.ExtendWith(r.ctx, []string{"a"}, set.Token(), sec), client.ErrNotHeld, client.ClassNotGranted)
		wantError(r, r.client.Release(r.ctx, "a", codec.HelloToken), client.ErrNotHeld, client.ClassNotGranted)
		err = r.client.ExtendWith(r.ctx, keys, set.Token(), 100*sec)
		r.sleepUntil(99 * sec)
		if err = errors.Join(err, r.client.ReleaseSet(r.ctx, keys, set.Token())); err != nil {
			r.Fatal(err)
		}
		r.wantTotalConns(1)
	})
}

func TestClient_7_ACancellationOutlastsAnElection(t *testing.T) {
	inVirtualTime(t, nil, func(r *rig) {
		r.srv.Script(scripted.Honest(), scripted.CutReply(0, scripted.Honest()))
		r.mustAcquire("connected")
		r.srv.RefuseDials(20)
		wantError(r, r.acquire(r.ctx, "k", client.Lease(250*sec)).err, client.ErrIndeterminate, client.ClassIndeterminate)
		r.sleepUntil(25 * sec)
		if r.srv.Granted("k") != 1 || r.srv.Held("k") != 0 {
			r.Fatal("the lost grant still holds the key")
		}
	})
}

func TestClient_7_AnUnansweredHelloLeadsToAnotherConnection(t *testing.T) {
	inVirtualTime(t, nil, func(r *rig) {
		r.srv.Script(scripted.Stall(0))
		r.mustAcquire("k", client.Shared())
		r.wantTotalConns(2)
	})
}

// A server without the protocol extensions gets no request. Every call fails at once, and says why.
func TestClient_7_1_AServerWithoutExtensionsIsRefused(t *testing.T) {
	for name, prepare := range map[string]func(*scripted.Server){
		"no level": (*scripted.Server).NoExtensions,
		"only level 1": func(srv *scripted.Server) {
			srv.Greeting("none no_nonce\nH\x00\x00\x00\x00\x00\x00\x0e\x101\n" + string(codec.AppendNotHeld(nil, codec.Hello2Token, "0")))
		},
	} {
		inVirtualTime(t, nil, func(r *rig) {
			prepare(r.srv)
			_, inspectErr := r.client.Inspect(r.ctx, "k")
			_, maxHoldErr := r.client.MaxHold(r.ctx)
			for _, err := range []error{
				r.acquire(r.ctx, "k").err, r.client.Hold(r.ctx, "k", noWork), r.client.Lead(r.ctx, "k", noWork), inspectErr,
				r.client.Release(r.ctx, "k", 7), r.client.ExtendWith(r.ctx, []string{"k"}, 7, sec),
			} {
				wantError(r, err, client.ErrUnsupported, client.ClassNotExecuted)
				if !errors.As(err, new(*client.HandshakeError)) || !strings.Contains(err.Error(), "protocol extensions") {
					r.Errorf("%s: error is %v, want a HandshakeError that names the protocol extensions", name, err)
				}
			}
			if !errors.Is(maxHoldErr, client.ErrUnsupported) {
				r.Errorf("%s: the error of MaxHold is %v, want ErrUnsupported", name, maxHoldErr)
			}
			if took := r.elapsed(); took > 3*sec { // each further dial has its backoff
				r.Errorf("%s: seven calls took %v, want no timeout", name, took)
			}
			if sent := r.srv.Frames(); len(sent) != 0 {
				r.Errorf("%s: the server has received %+v, want no request", name, sent)
			}
		})
	}
}

func TestClient_7_1_AnotherAddressMayHaveTheExtensions(t *testing.T) {
	inVirtualTime(t, func(cfg *client.Config) { cfg.Addrs = []string{"a:1", "b:1"} }, func(r *rig) {
		r.srv.NoExtensions()
		r.mustAcquire("k")
		wantDuration(r, r.elapsed(), 0)
	})
}

func TestClient_7_1_UnansweredHellosAreAnOutage(t *testing.T) {
	inVirtualTime(t, nil, func(r *rig) {
		r.srv.Script(scripted.Stall(0))
		wantError(r, r.acquire(r.ctx, "k", client.Wait(sec)).err, client.ErrUnavailable, client.ClassNotExecuted)
	})
}

// A second session whose hellos are unanswered holds up no call that the first one can carry.
func TestClient_7_1_CallsPassASessionThatAwaitsItsHellos(t *testing.T) {
	inVirtualTime(t, func(cfg *client.Config) { cfg.Sessions = 2 }, func(r *rig) {
		r.srv.Script()
		r.srv.Script(scripted.Stall(0))
		r.srv.Hold("taken", time.Hour)
		for range 2 {
			r.startAcquire(r.ctx, "taken")
			r.sleepUntil(0)
		}
		r.wantTotalConns(2)
		r.mustAcquire("free")
		wantDuration(r, r.elapsed(), 0)
	})
}
