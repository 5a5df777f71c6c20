package client

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"sync"
	"testing"
	"time"

	"ticketing.example/client/scripted"
	"ticketing.example/codec"
)

// startDirectReadClient returns a client of a scripted server over TCP, once callers may read their replies directly
// (direct.go). answer chooses the server's reaction to each request.
func startDirectReadClient(t *testing.T, answer func(scripted.Frame) scripted.Order) (*Client, *scripted.Server, *session) {
	return startDirectReadClientMaybeTLS(t, false, answer)
}

// startDirectReadClientMaybeTLS is like startDirectReadClient, with TLS if secure is set.
func startDirectReadClientMaybeTLS(t *testing.T, secure bool, answer func(scripted.Frame) scripted.Order) (*Client, *scripted.Server, *session) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	cfg := Config{Addrs: []string{l.Addr().String()}}
	if secure {
		web := httptest.NewTLSServer(nil) // for its certificate
		web.Close()
		l, cfg.TLS = tls.NewListener(l, web.TLS), web.Client().Transport.(*http.Transport).TLSClientConfig
	}
	srv := scripted.New()
	srv.Otherwise(scripted.Choose(answer))
	go srv.Serve(l)
	c, err := New(cfg)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { c.Close(); l.Close(); srv.Close() })
	return c, srv, awaitDirectReads(t, c)
}

// awaitDirectReads sends requests until the reader goroutine leaves the client's only connection to the callers. It
// returns that session.
func awaitDirectReads(t *testing.T, c *Client) *session {
	for range 10000 {
		_, _ = c.Inspect(t.Context(), "any")
		c.mu.Lock()
		live := append([]*session(nil), c.live...)
		c.mu.Unlock()
		if len(live) == 1 && live[0].direct.reader.Load() == readerNobody {
			return live[0]
		}
	}
	t.Fatal("the connection is never lent to a lone caller")
	return nil
}

// answerNormally answers each request like a real server.
func answerNormally(scripted.Frame) scripted.Order { return scripted.Honest() }

// A caller that reads the socket itself returns when its context is cancelled or the client is closed.
func TestDirect_ACallerThatReadsIsCancelledOrClosed(t *testing.T) {
	for _, want := range []error{context.Canceled, ErrClosed} {
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		arrived := make(chan struct{})
		c, _, _ := startDirectReadClient(t, func(f scripted.Frame) scripted.Order {
			if f.Op == codec.OpAcquire {
				close(arrived)
				return scripted.Silent()
			}
			return scripted.Honest()
		})
		go func() {
			if <-arrived; want == ErrClosed {
				c.Close()
			} else {
				cancel()
			}
		}()
		if _, err := c.Acquire(ctx, "k", 0, Wait(255*time.Second), Lease(250*time.Second)); !errors.Is(err, want) {
			t.Errorf("%v, want %v", err, want)
		}
	}
}

// A caller's Read is interrupted by a deadline, which must harm neither the connection nor its TLS.
func TestDirect_ASlowReplyComesThroughTheReadersGoroutine(t *testing.T) {
	for _, secure := range []bool{false, true} {
		proceed := make(chan struct{})
		c, srv, s := startDirectReadClientMaybeTLS(t, secure, func(f scripted.Frame) scripted.Order {
			if f.Op == codec.OpAcquire {
				return scripted.Func(func(conn *scripted.Conn, f scripted.Frame) {
					go func() { <-proceed; conn.Send(codec.AppendGranted(nil, 1, f.ID, f.Key)) }()
				})
			}
			return scripted.Honest()
		})
		for recalled := false; !recalled; { // on a slow machine, the offer may end before the call
			awaitDirectReads(t, c)
			frames, loans, result := len(srv.Frames()), s.direct.loans.Load(), make(chan error, 1)
			go func() {
				_, err := c.Acquire(t.Context(), "k", 0, Wait(255*time.Second), Lease(250*time.Second))
				result <- err
			}()
			for begun := time.Now(); len(srv.Frames()) == frames || s.direct.reader.Load() != readerGoroutine; time.Sleep(lendInterval) {
				if time.Since(begun) > time.Minute {
					t.Fatalf("TLS %v: the caller still reads", secure)
				}
			}
			recalled = s.direct.loans.Load() != loans
			proceed <- struct{}{}
			if err := <-result; err != nil || len(srv.Conns()) != 1 {
				t.Fatalf("TLS %v: %v, with %d connections", secure, err, len(srv.Conns()))
			}
		}
	}
}

// A client that holds a lock reconnects after a lost connection, although no caller is reading (§7.6).
func TestDirect_AHolderNoticesALostConnection(t *testing.T) {
	c, srv, s := startDirectReadClient(t, answerNormally)
	if _, err := c.Acquire(t.Context(), "k", 0, Lease(250*time.Second)); err != nil {
		t.Fatal(err)
	}
	before := len(srv.Frames())
	for _, conn := range srv.Conns() {
		conn.Cut()
	}
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	if _, err := srv.Await(ctx, before+1); err != nil {
		t.Fatalf("no reconnect: %v; the reader is %d", err, s.direct.reader.Load())
	}
}

// Every Hold succeeds while reading moves between three callers and the reader goroutine. Direct reads resume
// afterwards.
func TestDirect_TheReaderChangesHands(t *testing.T) {
	c, srv, _ := startDirectReadClient(t, answerNormally)
	var wg sync.WaitGroup
	for caller := range 3 {
		wg.Go(func() {
			for i := range 200 {
				err := c.Hold(t.Context(), fmt.Sprint(caller/2), func(context.Context, *Ticket) error {
					time.Sleep(time.Duration(i%(7+caller)/6) * 3 * lendInterval)
					return nil
				})
				if err != nil {
					t.Error(err)
				}
			}
		})
	}
	if wg.Wait(); srv.Held("0")+srv.Held("1") != 0 {
		t.Error("a key stays locked")
	}
	awaitDirectReads(t, c)
}

func TestHoldCancelsAContextThatItsWorkNeverUsed(t *testing.T) {
	c, _, _ := startDirectReadClient(t, answerNormally)
	var kept context.Context
	if err := c.Hold(t.Context(), "k", func(ctx context.Context, _ *Ticket) error { kept = ctx; return nil }); err != nil {
		t.Fatal(err)
	}
	if <-kept.Done(); context.Cause(kept) != context.Canceled {
		t.Error(context.Cause(kept))
	}
}
