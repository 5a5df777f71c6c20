package client_test

import (
	"context"
	"errors"
	"net"
	"sync"
	"time"

	"ticketing.example/client"
	"ticketing.example/client/scripted"
	"ticketing.example/codec"
)

// This file has the faults that several tests inject: into replies, dials, reads, writes and contexts.

// onlyForOp applies order to requests with this op, and answers all others like a real server.
func onlyForOp(op codec.Op, order scripted.Order) scripted.Order {
	return scripted.Choose(func(f scripted.Frame) scripted.Order {
		if f.Op == op {
			return order
		}
		return scripted.Honest()
	})
}

// executeAndHang executes the request, and then the connection is dead: its reply is lost, and no ping is answered.
func executeAndHang() scripted.Order {
	return scripted.Then(scripted.Hold(scripted.Honest()), scripted.Hang())
}

// delayDials returns a dial function that waits for d before it calls dial.
func delayDials(d time.Duration, dial func(context.Context, string, string) (net.Conn, error)) func(context.Context, string, string) (net.Conn, error) {
	return func(ctx context.Context, network, addr string) (net.Conn, error) {
		select {
		case <-time.After(d):
			return dial(ctx, network, addr)
		case <-ctx.Done():
			return nil, ctx.Err()
		}
	}
}

// stallingNetwork can delay what the client reads. Requests still reach the server, and replies keep their order.
type stallingNetwork struct {
	dial func(context.Context, string, string) (net.Conn, error)

	mu    sync.Mutex
	until time.Time
}

// install routes the client's connections through s.
func (s *stallingNetwork) install(cfg *client.Config) {
	s.dial = cfg.DialContext
	cfg.DialContext = func(ctx context.Context, network, addr string) (net.Conn, error) {
		conn, err := s.dial(ctx, network, addr)
		if err != nil {
			return nil, err
		}
		return &stallingConn{conn, s}, nil
	}
}

// stallRepliesFor holds back all replies from now until d has passed. It returns at once.
func (s *stallingNetwork) stallRepliesFor(d time.Duration) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.until = time.Now().Add(d)
}

// stallingConn is a connection of a stallingNetwork.
type stallingConn struct {
	net.Conn
	network *stallingNetwork
}

func (c *stallingConn) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b)
	c.network.mu.Lock()
	until := c.network.until
	c.network.mu.Unlock()
	time.Sleep(time.Until(until))
	return n, err
}

// errInjectedWrite is the error with which tests fail a Write.
var errInjectedWrite = errors.New("the test broke this Write")

// writeFaultConn calls fault before each Write. If that returns an error, only pass bytes are sent and the Write fails.
// Reads are not affected.
type writeFaultConn struct {
	net.Conn
	mu    sync.Mutex
	fault func(p []byte) (pass int, err error) // nil error: all of p passes
}

func (f *writeFaultConn) Write(p []byte) (int, error) {
	f.mu.Lock()
	pass, err := f.fault(p)
	f.mu.Unlock()
	if err == nil {
		return f.Conn.Write(p)
	}
	n := 0
	if pass > 0 {
		n, _ = f.Conn.Write(p[:pass])
	}
	return n, err
}

// cancelAfterErrCalls is a context that is cancelled at an exact point in the client's code: Err returns nil for
// callsLeft calls, and then Canceled. Done is never closed.
type cancelAfterErrCalls struct {
	context.Context
	callsLeft int
}

func (c *cancelAfterErrCalls) Done() <-chan struct{} { return nil }

func (c *cancelAfterErrCalls) Err() error {
	if c.callsLeft == 0 {
		return context.Canceled
	}
	c.callsLeft--
	return nil
}
