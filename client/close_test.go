package client_test

import (
	"bytes"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"math"
	"net"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"go.uber.org/goleak"

	"ticketing.example/client"
	"ticketing.example/client/scripted"
)

func TestClient_4_CloseWithEverythingInFlight(t *testing.T) {
	inVirtualTime(t, func(cfg *client.Config) { cfg.Sessions = 2 }, func(r *rig) {
		r.srv.Script(scripted.Honest(), scripted.Honest(), scripted.Silent(), scripted.Stall(3))
		r.srv.Script(scripted.Silent(), scripted.Silent(), scripted.Stall(0))
		ticket, second := r.mustAcquire("a"), r.mustAcquire("b")
		r.srv.Otherwise(scripted.Silent())
		var acquires []<-chan callResult
		for i := range 20 {
			acquires = append(acquires, r.startAcquire(r.ctx, fmt.Sprint("k", i), client.Wait(200*sec)))
			r.sleepUntil(0)
		}
		release := r.startRelease(r.ctx, ticket)
		r.sleepUntil(sec)
		_ = r.client.Close()
		if took := r.elapsed() - sec; took > sec {
			t.Fatalf("Close took %v", took)
		}
		classes := map[client.Class]int{}
		for _, ch := range acquires {
			res := wantReturned(t, ch)
			wantError(t, res.err, client.ErrClosed, client.ClassOf(res.err))
			wantDuration(t, res.returnedAt, sec) // not when the releases are done
			classes[client.ClassOf(res.err)]++
		}
		if classes[client.ClassNotExecuted] == 0 || classes[client.ClassIndeterminate] == 0 || len(classes) != 2 {
			t.Fatalf("classes %v, want both those that were sent and those that were not", classes)
		}
		wantError(t, wantReturned(t, release).err, client.ErrIndeterminate, client.ClassIndeterminate)

		_, err := r.client.Acquire(r.ctx, "k", 0)
		wantError(t, err, client.ErrClosed, client.ClassNotExecuted)
		wantError(t, second.Release(r.ctx), client.ErrClosed, client.ClassNotExecuted)
		wantError(t, r.client.Release(r.ctx, "k", 1), client.ErrClosed, client.ClassNotExecuted)
		if err := r.client.Close(); err != nil {
			t.Fatal(err)
		}
		st := r.client.Stats()
		if st.InFlight != 0 {
			t.Fatalf("after Close, %d calls are in flight, want 0", st.InFlight)
		}
		if st.Queued != 0 {
			t.Fatalf("after Close, %d calls are queued, want 0", st.Queued)
		}
		if st.Sessions != 0 {
			t.Fatalf("after Close, %d sessions are open, want 0", st.Sessions)
		}
		// inVirtualTime fails the test if a goroutine of the client is left.
	})
}

func TestClient_4_CloseWaitsForAReleaseButNotForAWaiter(t *testing.T) {
	// What a program does that is interrupted: its deferred Release has a done
	// context, and its deferred Close comes right behind it.
	inVirtualTime(t, nil, func(r *rig) {
		ctx, cancel := context.WithCancel(r.ctx)
		ticket, err := r.client.Acquire(ctx, "k", 0)
		if err != nil {
			t.Fatal(err)
		}
		cancel()
		_ = ticket.Release(ctx)
		_ = r.client.Close()
		if r.srv.Held("k") != 0 {
			t.Fatal("the key is held until its lease ends")
		}
		wantDuration(t, r.elapsed(), 0)
	})
	// An attempt that waits does not delay Close: its connection ends, and the server drops it.
	inVirtualTime(t, nil, func(r *rig) {
		r.srv.Hold("k", 100*sec)
		waits := r.startAcquire(r.ctx, "k")
		r.sleepUntil(0)
		_ = r.client.Close()
		wantDuration(t, r.elapsed(), 0)
		wantError(t, wantReturned(t, waits).err, client.ErrClosed, client.ClassIndeterminate)
	})
	// Neither does a key that stays locked after the work, or a lease that is extended.
	inVirtualTime(t, nil, func(r *rig) {
		if err := r.client.Hold(r.ctx, "k", func(context.Context, *client.Ticket) error { return nil }, client.Lease(100*sec), client.Keep(60*sec)); err != nil {
			t.Fatal(err)
		}
		_ = r.client.Close()
		wantDuration(t, r.elapsed(), 0)
	})
	inVirtualTime(t, nil, func(r *rig) {
		r.mustAcquire("k", client.AutoExtend())
		_ = r.client.Close()
		wantDuration(t, r.elapsed(), 0)
	})
	// A cancel does: its acquire may have been granted.
	inVirtualTime(t, nil, func(r *rig) {
		r.srv.Script(scripted.Silent(), scripted.After(200*ms, scripted.Honest()))
		ctx, cancel := context.WithCancel(r.ctx)
		waits := r.startAcquire(ctx, "k")
		r.sleepUntil(0)
		cancel()
		r.sleepUntil(0)
		_ = r.client.Close()
		wantDuration(t, r.elapsed(), 200*ms)
		wantReturned(t, waits)
	})
	// A grant that comes while Close waits for the answer to a release is released, too.
	inVirtualTime(t, nil, func(r *rig) {
		r.srv.Script(scripted.Grant(7), scripted.After(100*ms, scripted.Grant(8)), scripted.After(200*ms, scripted.Released()))
		ticket := r.mustAcquire("k")
		late := r.startAcquire(r.ctx, "late")
		r.sleepUntil(0)
		release := r.startRelease(r.ctx, ticket)
		r.sleepUntil(0)
		_ = r.client.Close()
		wantDuration(t, r.elapsed(), 200*ms)
		wantError(t, wantReturned(t, late).err, client.ErrIndeterminate, client.ClassIndeterminate)
		if err := wantReturned(t, release).err; err != nil {
			t.Fatal(err)
		}
		if got := r.receivedReleases(); len(got) != 2 || got[1] != "late=8" {
			t.Fatalf("released %v", got)
		}
	})
}

func TestClient_4_CloseInterruptsMaxHold(t *testing.T) {
	inVirtualTime(t, nil, func(r *rig) {
		r.srv.HangDials(1)
		time.AfterFunc(sec, func() { r.client.Close() })
		if _, err := r.client.MaxHold(r.ctx); !errors.Is(err, client.ErrClosed) {
			t.Errorf("error is %v, want ErrClosed", err)
		}
		wantDuration(t, r.elapsed(), sec)
	})
}

func TestClient_4_CloseWhileConnecting(t *testing.T) {
	for name, prepare := range map[string]func(r *rig){
		"dialing":    func(r *rig) { r.srv.HangDials(math.MaxInt8) },
		"backoff":    func(r *rig) { r.srv.RefuseDials(math.MaxInt16) },
		"handshake":  func(r *rig) { r.srv.Greeting("") }, // none comes
		"never used": nil,
	} {
		t.Run(name, func(t *testing.T) {
			inVirtualTime(t, withSecret, func(r *rig) {
				var ch <-chan callResult
				if prepare != nil {
					prepare(r)
					ch = r.startAcquire(r.ctx, "k")
					r.sleepUntil(sec)
				}
				before := r.elapsed()
				_ = r.client.Close()
				wantDuration(t, r.elapsed(), before)
				if ch != nil {
					wantError(t, wantReturned(t, ch).err, client.ErrClosed, client.ClassNotExecuted)
				}
			})
		})
	}
}

func TestClient_4_NoGoroutineOutlivesCloseOverTCP(t *testing.T) {
	defer goleak.VerifyNone(t)
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	srv := scripted.New()
	served := make(chan error, 1)
	go func() { served <- srv.Serve(l) }()
	defer func() {
		l.Close()
		<-served
		srv.Close()
	}()
	for range 20 {
		c, err := client.New(client.Config{Addrs: []string{l.Addr().String()}})
		if err != nil {
			t.Fatal(err)
		}
		ticket, err := c.Acquire(t.Context(), "k", 0)
		if err != nil {
			t.Fatal(err)
		}
		waiting := make(chan error, 1)
		go func() {
			_, err := c.Acquire(t.Context(), "k", 0)
			waiting <- err
		}()
		for c.Stats().InFlight == 0 && c.Stats().Queued == 0 {
		}
		if err := ticket.Release(t.Context()); err != nil {
			t.Fatal(err)
		}
		_ = c.Close()
		<-waiting // a ticket or an error; either way it has ended
		if token := srv.Held("k"); token != 0 {
			other, _ := client.New(client.Config{Addrs: []string{l.Addr().String()}})
			_ = other.Release(t.Context(), "k", token)
			_ = other.Close()
		}
	}
}

func TestClient_4_NothingIsLoggedUnlessAskedFor(t *testing.T) {
	old := slog.Default()
	defer slog.SetDefault(old)
	var global, own bytes.Buffer
	slog.SetDefault(slog.New(slog.NewTextHandler(&global, nil)))
	for _, logger := range []*slog.Logger{nil, slog.New(slog.NewTextHandler(&own, nil))} {
		inVirtualTime(t, func(cfg *client.Config) { cfg.Logger = logger }, func(r *rig) {
			r.srv.RefuseDials(1)
			r.srv.Script(scripted.Unasked([]byte("T12345678k\n"), scripted.Error("no_leader")))
			r.mustAcquire("k")
			_ = r.client.Close()
		})
	}
	if global.Len() > 0 {
		t.Errorf("the default logger got %s", &global)
	}
	for _, want := range []string{"no session", "session opened", "session closed", "unmatched reply"} {
		if !strings.Contains(own.String(), want) {
			t.Errorf("the log does not say %q:\n%s", want, &own)
		}
	}
}

func TestClient_5_NewChecksItsConfig(t *testing.T) {
	for name, cfg := range map[string]client.Config{
		"no address":      {},
		"no port":         {Addrs: []string{"a"}},
		"port 0":          {Addrs: []string{"a:0"}},
		"port by name":    {Addrs: []string{"a:http"}},
		"no host":         {Addrs: []string{":1"}},
		"twice":           {Addrs: []string{"a:1", "a:1"}},
		"second is wrong": {Addrs: []string{"a:1", "b"}},
		"sessions -1":     {Addrs: []string{"a:1"}, Sessions: -1},
		"sessions 1025":   {Addrs: []string{"a:1"}, Sessions: 1025},
	} {
		if c, err := client.New(cfg); err == nil {
			c.Close()
			t.Errorf("%s: New took it", name)
		}
	}
	c, err := client.New(client.Config{Addrs: []string{"a:1", "[::1]:65535"}, Sessions: 1024})
	if err != nil {
		t.Fatal(err)
	}
	c.Close()
}

// A program may wipe its secret when New has returned, and change the rest.
func TestClient_5_NewCopiesItsConfig(t *testing.T) {
	addrs, own := []string{"a:1"}, bytes.Clone(testSecret)
	inVirtualTime(t, func(cfg *client.Config) { cfg.Addrs, cfg.Secret = addrs, own }, func(r *rig) {
		if err := r.srv.Secret(testSecret); err != nil {
			t.Fatal(err)
		}
		clear(own)
		addrs[0] = "b:1"
		r.srv.RefuseDials(1)
		r.mustAcquire("k")
		if n := len(r.acquiresAtSrvB()); n != 0 {
			t.Fatal("it went to an address that was written into Addrs later")
		}
	})
	shared := &tls.Config{}
	c, err := client.New(client.Config{Addrs: addrs, TLS: shared})
	if err != nil {
		t.Fatal(err)
	}
	c.Close()
	if shared.DynamicRecordSizingDisabled {
		t.Error("New has changed the caller's TLS settings")
	}
}

func TestClient_5_ADialTimeoutIsNotAContextError(t *testing.T) {
	// A dial that fails with a timeout of its own must not look like one.
	synctest.Test(t, func(t *testing.T) {
		c, err := client.New(client.Config{Addrs: []string{"a:1"},
			DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
				<-ctx.Done()
				return nil, fmt.Errorf("dial: %w", errors.Join(ctx.Err(), io.ErrUnexpectedEOF))
			}})
		if err != nil {
			t.Fatal(err)
		}
		defer c.Close()
		_, err = c.Acquire(t.Context(), "k", 0, client.Wait(10*sec))
		wantError(t, err, client.ErrUnavailable, client.ClassNotExecuted)
		if errors.Is(err, context.DeadlineExceeded) {
			t.Fatal(err)
		}
	})
}

// Close interrupts an extension that waits to be resent. Its first copy may have been executed.
func TestClient_4_CloseLeavesASentExtensionIndeterminate(t *testing.T) {
	inVirtualTime(t, nil, func(r *rig) {
		r.srv.Script(scripted.Honest(), scripted.CutAfter())
		ticket := r.mustAcquire("k")
		r.srv.HangDials(1)
		extended := make(chan error, 1)
		go func() { extended <- r.client.ExtendWith(r.ctx, []string{"k"}, ticket.Token(), time.Minute) }()
		r.sleepUntil(sec)
		r.client.Close()
		wantError(r, <-extended, client.ErrClosed, client.ClassIndeterminate)
	})
}
