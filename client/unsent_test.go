package client_test

import (
	"bytes"
	"context"
	"errors"
	"io"
	"net"
	"testing"
	"time"

	"ticketing.example/client"
	"ticketing.example/client/scripted"
	"ticketing.example/codec"
)

// isHello reports whether p begins with a hello. A session's first Write has nothing else.
func isHello(p []byte) bool { return bytes.HasPrefix(p, []byte("R\xff")) }

// failFirstConnAfterBytes returns a dial function whose first connection fails its Write after the hellos and pass more
// bytes. Later connections work.
func failFirstConnAfterBytes(pass int, dial func(context.Context, string, string) (net.Conn, error)) func(context.Context, string, string) (net.Conn, error) {
	used := false
	return func(ctx context.Context, network, addr string) (net.Conn, error) {
		conn, err := dial(ctx, network, addr)
		if err != nil || used {
			return conn, err
		}
		used = true
		return &writeFaultConn{Conn: conn, fault: func(p []byte) (int, error) {
			if isHello(p) {
				return 0, nil
			}
			return pass, errInjectedWrite
		}}, nil
	}
}

// If Write fails before an acquire's first byte, the acquire is sent on the next connection with the same owner.
func TestClient_2_5_AWriteThatFailsBeforeTheFirstByteIsCertainlyUnsent(t *testing.T) {
	inVirtualTime(t, func(cfg *client.Config) { cfg.DialContext = failFirstConnAfterBytes(0, cfg.DialContext) }, func(r *rig) {
		ticket := r.mustAcquire("k")
		if ticket.Token() != 1 {
			t.Fatalf("token %d", ticket.Token())
		}
		r.wantTotalConns(2)
		frames := r.receivedFrames(codec.OpAcquire)
		if len(frames) != 1 || frames[0].Conn != 2 || frames[0].ID != 1 {
			t.Fatalf("frames %+v, want owner 1 on connection 2 alone", frames)
		}
	})
}

func TestClient_2_5_AWriteThatFailsBehindTheFirstByteIsNeverSentAgain(t *testing.T) {
	for _, pass := range []int{1, 5, 12} { // the frame has 13 bytes
		inVirtualTime(t, func(cfg *client.Config) { cfg.DialContext = failFirstConnAfterBytes(pass, cfg.DialContext) }, func(r *rig) {
			res := r.acquire(r.ctx, "k")
			wantError(t, res.err, client.ErrIndeterminate, client.ClassIndeterminate)
			wantError(t, res.err, errInjectedWrite, client.ClassIndeterminate)
			if res.returnedAt > 20*ms { // the socket is read for what the server said before
				t.Fatalf("it took %v", res.returnedAt)
			}
			r.sleepUntil(60 * sec)
			if n := len(r.receivedFrames(codec.OpAcquire)); n != 0 {
				t.Fatalf("after %d bytes it was sent again", pass)
			}
		})
	}
}

// What the server said before a Write failed is read for 20 ms more.
func TestClient_2_5_AfterAWriteThatFailsTheSocketIsRead(t *testing.T) {
	var srv *scripted.Server
	inVirtualTime(t, func(cfg *client.Config) {
		dial := cfg.DialContext
		cfg.DialContext = func(ctx context.Context, network, addr string) (net.Conn, error) {
			conn, err := dial(ctx, network, addr)
			if err != nil || addr != "a:1" {
				return conn, err
			}
			return &writeFaultConn{Conn: conn, fault: func(p []byte) (int, error) {
				if isHello(p) {
					return 0, nil
				}
				time.AfterFunc(10*ms, func() { srv.Conns()[0].Send(codec.AppendMoved(nil, "b:1")) })
				return 5, errInjectedWrite
			}}, nil
		}
	}, func(r *rig) {
		srv = r.srv
		r.mustAcquire("k")
		if n := len(r.acquiresAtSrvB()); n != 1 {
			t.Fatalf("%d acquires at b:1", n)
		}
	})
}

func TestClient_2_5_InABatchEachFrameIsJudgedByItsFirstByte(t *testing.T) {
	size := len(codec.AppendAttempt(nil, &codec.Attempt{}, "a")) // the frame of an acquire that has waited for its connection
	for pass := 0; pass <= 3*size; pass++ {
		inVirtualTime(t, func(cfg *client.Config) {
			// Until the connection is there all three are queued: one Write
			// carries them.
			cfg.DialContext = delayDials(sec, failFirstConnAfterBytes(pass, cfg.DialContext))
		}, func(r *rig) {
			r.srv.Script(scripted.Silent(), scripted.Silent(), scripted.Silent())
			var calls []<-chan callResult
			for _, key := range []string{"a", "b", "c"} {
				calls = append(calls, r.startAcquire(r.ctx, key))
				r.sleepUntil(0) // one after another
			}
			r.sleepUntil(3 * sec)
			for i, ch := range calls {
				res := wantReturned(t, ch)
				// Frame i begins at byte i*size: with pass > i*size a byte of it
				// may have left.
				if begun := pass > i*size; begun {
					wantError(t, res.err, client.ErrIndeterminate, client.ClassIndeterminate)
				} else if res.err != nil {
					t.Fatalf("pass %d, frame %d: %v", pass, i, res.err)
				}
			}
		})
	}
}

// A connection breaks during a blocked Write. The acquire is retried if the server has read none of it, and is
// otherwise indeterminate.
func TestClient_2_5_AWriteThatIsBlockedAndThenCut(t *testing.T) {
	for _, tc := range []struct {
		read int // bytes the server reads before it stalls
		sent bool
	}{{0, false}, {1, true}, {7, true}} {
		inVirtualTime(t, nil, func(r *rig) {
			r.srv.Script(scripted.Honest(), scripted.Stall(tc.read))
			r.mustAcquire("first") // the hellos are answered
			ch := r.startAcquire(r.ctx, "k")
			r.sleepUntil(sec)
			wantStillBlocked(t, ch)
			r.srv.Conns()[0].Cut()
			res := <-ch
			if tc.sent {
				wantError(t, res.err, client.ErrIndeterminate, client.ClassIndeterminate)
				wantDuration(t, res.returnedAt, sec)
			} else if res.err != nil {
				t.Fatalf("nothing was read, and the call ended with %v", res.err)
			}
		})
	}
}

// If a failed Write reports an impossible byte count, the acquire may have been sent, so it is indeterminate.
func TestClient_2_5_AnInvalidWriteCountMeansThatAllWasSent(t *testing.T) {
	for _, n := range []int{-1, 1000} {
		inVirtualTime(t, func(cfg *client.Config) {
			dial := cfg.DialContext
			cfg.DialContext = func(ctx context.Context, network, addr string) (net.Conn, error) {
				conn, err := dial(ctx, network, addr)
				return &wrongCountConn{conn, n}, err
			}
		}, func(r *rig) {
			res := r.acquire(r.ctx, "k")
			wantError(t, res.err, client.ErrIndeterminate, client.ClassIndeterminate)
		})
	}
}

// wrongCountConn breaks the contract of io.Writer: after the hellos, Write sends nothing, fails, and reports
// n bytes.
type wrongCountConn struct {
	net.Conn
	n int
}

func (l *wrongCountConn) Write(p []byte) (int, error) {
	if isHello(p) {
		return l.Conn.Write(p)
	}
	return l.n, io.ErrShortWrite
}

// After a redirect, or an error that means "not executed", an acquire is resent with the same owner and the remaining
// wait.
func TestClient_2_5_TheServerSaysThatNothingWasExecuted(t *testing.T) {
	for name, order := range map[string]scripted.Order{
		"M":             scripted.Moved("b:1"),
		"E no_leader":   scripted.Error("no_leader"),
		"E not_active":  scripted.Error("not_active"),
		"E auth_failed": scripted.Error("auth_failed"),
	} {
		t.Run(name, func(t *testing.T) {
			inVirtualTime(t, nil, func(r *rig) {
				r.srv.Script(scripted.Then(scripted.Func(func(*scripted.Conn, scripted.Frame) { time.Sleep(1500 * ms) }), order))
				res := r.acquire(r.ctx, "k", client.Wait(10*sec))
				if res.err != nil {
					t.Fatal(res.err)
				}
				first := r.receivedFrames(codec.OpAcquire)[0]
				again := append(r.receivedFrames(codec.OpAcquire)[1:], r.acquiresAtSrvB()...)
				if len(again) != 1 {
					t.Fatalf("the acquire was resent %d times, want once", len(again))
				}
				if again[0].ID != first.ID {
					t.Fatalf("the resent acquire's owner is %d, want %d as in the first", again[0].ID, first.ID)
				}
				if first.Wait != 10 {
					t.Fatalf("the first acquire's wait is %d s, want 10 s", first.Wait)
				}
				if again[0].Wait != 9 {
					t.Fatalf("the resent acquire's wait is %d s, want the remaining 9 s", again[0].Wait)
				}
			})
		})
	}
}

func TestClient_2_5_OtherErrorsOfTheServerAreIndeterminate(t *testing.T) {
	for _, reason := range []string{"bad_op", "bad_request", "bad_lease", "bad_key", "line_too_long", "no_such_reason", ""} {
		inVirtualTime(t, nil, func(r *rig) {
			r.srv.Script(scripted.Error(reason))
			res := r.acquire(r.ctx, "k")
			wantError(t, res.err, client.ErrIndeterminate, client.ClassIndeterminate)
			var byPointer *client.ServerError
			var byValue client.ServerError
			if !errors.As(res.err, &byPointer) || !errors.As(res.err, &byValue) || byValue.Reason != reason {
				t.Fatalf("E %s: %v", reason, res.err)
			}
			wantDuration(t, res.returnedAt, 0)
		})
	}
}

func TestClient_8_4_ALongWaitOutlivesOnlyBadRequest(t *testing.T) {
	for reason, want := range map[string]error{"bad_request": nil, "bad_key": client.ErrIndeterminate, "no_such_reason": client.ErrIndeterminate} {
		inVirtualTime(t, nil, func(r *rig) {
			r.srv.Script(scripted.Error(reason))
			if res := r.acquire(r.ctx, "k", client.LongWait(time.Minute)); !errors.Is(res.err, want) {
				t.Errorf("after E %s, the acquire returns %v, want %v", reason, res.err, want)
			}
		})
	}
}

func TestClient_2_5_ACutAnywhereBehindTheFirstByte(t *testing.T) {
	for name, order := range map[string]scripted.Order{
		"after the frame":          scripted.CutAfter(),
		"inside the frame":         scripted.CutInside(9),
		"before the reply":         scripted.CutReply(0, scripted.Grant(7)),
		"inside the reply":         scripted.CutReply(10, scripted.Grant(7)),
		"a byte before its end":    scripted.CutReply(18, scripted.Grant(7)),
		"a reply that is no reply": scripted.Raw([]byte("Zebra\n")),
		"grant with token 0":       scripted.Grant(0),
		"grant of another key":     scripted.Func(func(c *scripted.Conn, f scripted.Frame) { c.Send(codec.AppendGranted(nil, 7, f.ID, "other")) }),
	} {
		t.Run(name, func(t *testing.T) {
			inVirtualTime(t, nil, func(r *rig) {
				r.srv.Script(order)
				res := r.acquire(r.ctx, "k")
				wantError(t, res.err, client.ErrIndeterminate, client.ClassIndeterminate)
				wantDuration(t, res.returnedAt, 0)
				r.sleepUntil(60 * sec)
				r.wantOpenConns(1)
				// A takeover that finishes before the cut session is removed counts as surplus, so a third may follow.
				if made := len(r.srv.Conns()); made != 2 && made != 3 {
					t.Fatalf("%d connections were made, want 2 or 3", made)
				}
				if sent := r.srv.Frames(); sent[len(sent)-1].Op != codec.OpCancel || len(r.receivedFrames(codec.OpAcquire)) > 1 {
					t.Fatalf("the server has received %+v, want at most one acquire, and then its cancel", sent)
				}
			})
		})
	}
}
