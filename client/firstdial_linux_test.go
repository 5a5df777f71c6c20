package client_test

import (
	"context"
	"errors"
	"net"
	"os"
	"runtime"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"ticketing.example/client"
)

// The conformance kit tests the first dial's limit. These are the parts that only Go has.

// deadHost returns an address whose accept queue is full, so the kernel drops every SYN.
func deadHost(t *testing.T) string {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { l.Close() })
	fillAcceptQueue(t, l)
	return l.Addr().String()
}

func fillAcceptQueue(t *testing.T, l net.Listener) {
	raw, err := l.(*net.TCPListener).SyscallConn()
	if err != nil {
		t.Fatal(err)
	}
	if failed := raw.Control(func(fd uintptr) { err = syscall.Listen(int(fd), 0) }); failed != nil || err != nil {
		t.Fatal(failed, err)
	}
	filler, err := net.Dial("tcp", l.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	filler.Close()
}

func TestTheFirstDialsTimeoutIsNoContextError(t *testing.T) {
	t.Parallel()
	first := deadHost(t)
	c := mustNewClient(t, client.Config{Addrs: []string{first, deadHost(t)}})
	_, err := c.Acquire(t.Context(), "k", 0, client.Wait(time.Second))
	if !errors.Is(err, client.ErrUnavailable) || errors.Is(err, context.DeadlineExceeded) {
		t.Fatalf("got %v", err)
	}
	if want := first + ": the connection was not established in time"; !strings.Contains(err.Error(), want) {
		t.Errorf("got %v, want %q in it", err, want)
	}
}

func TestACustomDialerKeepsItsTimeAndItsError(t *testing.T) {
	t.Parallel()
	own := &net.OpError{Op: "dial", Net: "tcp", Err: os.ErrDeadlineExceeded}
	inVirtualTime(t, func(cfg *client.Config) {
		cfg.Addrs = []string{"a:1", "b:1"}
		cfg.DialContext = func(ctx context.Context, _, _ string) (net.Conn, error) {
			if deadline, _ := ctx.Deadline(); time.Until(deadline) != 2*time.Second {
				t.Errorf("the dial has %v, want 2 s", time.Until(deadline))
			}
			return nil, own
		}
	}, func(r *rig) {
		if _, err := r.client.Acquire(r.ctx, "k", 0, client.Wait(time.Second)); !errors.Is(err, own) {
			t.Errorf("got %v, want the dialer's error", err)
		}
	})
}

// forEachFamily runs a test with a listener for IPv4, and with one for IPv6.
func forEachFamily(t *testing.T, test func(*testing.T, net.Listener)) {
	for _, ip := range []string{"127.0.0.1", "::1"} {
		t.Run(ip, func(t *testing.T) {
			l, err := net.Listen("tcp", net.JoinHostPort(ip, "0"))
			if err != nil {
				t.Skipf("no such loopback address: %v", err)
			}
			defer l.Close()
			test(t, l)
		})
	}
}

func TestTheFirstDialFindsADeadHost(t *testing.T) {
	t.Parallel()
	forEachFamily(t, func(t *testing.T, l net.Listener) {
		fillAcceptQueue(t, l)
		c := mustNewClient(t, client.Config{Addrs: []string{l.Addr().String(), "127.0.0.1:1"}})
		ctx, cancel := context.WithTimeout(t.Context(), 30*time.Second)
		defer cancel()
		if !c.FindsDeadHost(ctx) {
			t.Error("the first dial has outlasted its limit")
		}
	})
}

func TestOnlyAnUnansweredConnectCountsAsConnecting(t *testing.T) {
	t.Parallel()
	forEachFamily(t, func(t *testing.T, l net.Listener) {
		var socket syscall.RawConn
		wantNotConnecting := func(state string) {
			if client.IsConnecting(socket) {
				t.Errorf("a socket that is %s counts as connecting", state)
			}
		}
		tcp := net.Dialer{Control: func(_, _ string, raw syscall.RawConn) error {
			socket = raw
			wantNotConnecting("new")
			return nil
		}}
		conn, err := tcp.Dial("tcp", l.Addr().String())
		if err != nil {
			t.Fatal(err)
		}
		wantNotConnecting("connected")
		conn.Close()
		wantNotConnecting("closed")
	})
}

// The kernel connects at once, but the dialing goroutine then waits for its turn for longer than the limit.
func TestABusyProgramDoesNotTakeALiveHostForDead(t *testing.T) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	c := mustNewClient(t, client.Config{Addrs: []string{l.Addr().String(), "127.0.0.1:1"}})
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(1))
	var spinners sync.WaitGroup
	defer spinners.Wait()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	for range 50 { // each runs for at least 10 ms before it is preempted
		spinners.Go(func() {
			for ctx.Err() == nil {
			}
		})
	}
	if c.FindsDeadHost(ctx) {
		t.Error("the first dial has given up")
	}
}
