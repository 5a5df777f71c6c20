package engine

import (
	"bytes"
	"errors"
	"io"
	"net"
	"testing"
	"time"
)

// listener keeps what a connection received.
type listener struct {
	got   []byte
	sent  int // calls of Sending
	ended error
}

// Receive takes whole lines.
func (l *listener) Receive(b []byte) int {
	used := bytes.LastIndexByte(b, '\n') + 1
	l.got = append(l.got, b[:used]...)
	return used
}

func (l *listener) Sending()        { l.sent++ }
func (l *listener) Ended(err error) { l.ended = err }

// connect returns a connection of a new engine, and its other end.
func connect(t *testing.T) (*Engine, *Conn, *listener, net.Conn) {
	t.Helper()
	server, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer server.Close()
	near, err := net.Dial("tcp", server.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	far, err := server.Accept()
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { far.Close() })
	e, err := New()
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(e.Close)
	fd, err := Detach(near.(*net.TCPConn))
	if err != nil {
		t.Fatal(err)
	}
	c, l := &Conn{}, &listener{}
	if err := e.Add(c, fd, 4096, l); err != nil {
		t.Fatal(err)
	}
	return e, c, l, far
}

// runUntil runs the engine until done returns true.
func runUntil(t *testing.T, e *Engine, done func() bool) {
	t.Helper()
	for end := time.Now().Add(20 * time.Second); !done(); {
		if time.Now().After(end) {
			t.Fatal("nothing more comes")
		}
		if err := e.Wait(50); err != nil {
			t.Fatal(err)
		}
		e.Read()
		e.Flush()
	}
}

// A server that does not read for a while gets everything later, and its answers
// arrive whole and in order, however they are cut.
func TestBytesArriveInOrder(t *testing.T) {
	e, c, l, far := connect(t)
	var all []byte
	for i := 0; c.Written(); i++ { // until the socket takes no more
		part := bytes.Repeat([]byte{byte('a' + i%26)}, 100_000)
		part[len(part)/2], part[len(part)-1] = '\n', '\n'
		for at := 1000; at < len(part); at += 1000 {
			part[at] = '\n'
		}
		all = append(all, part...)
		c.Out = append(c.Out, part...)
		c.Queue()
		c.Queue()
		e.Flush()
		if l.sent != i+1 {
			t.Fatalf("Sending was called %d times in %d flushes", l.sent, i+1)
		}
	}
	go io.Copy(far, far)
	runUntil(t, e, func() bool { return len(l.got) >= len(all) })
	if !bytes.Equal(l.got, all) || !c.Written() {
		t.Errorf("%d bytes came back of %d, or others", len(l.got), len(all))
	}
}

func TestEndOfConnection(t *testing.T) {
	e, c, l, far := connect(t)
	far.Close()
	runUntil(t, e, func() bool { return l.ended != nil })
	if !errors.Is(l.ended, ErrEnded) || !c.Closed() {
		t.Errorf("%v, closed: %v", l.ended, c.Closed())
	}
	c.Queue()
	e.Flush()
	if l.sent != 0 {
		t.Error("a closed connection is written to")
	}
}

// The alarm ends a wait that has nothing else to end it.
func TestAlarm(t *testing.T) {
	e, _, _, _ := connect(t)
	epoch := time.Now()
	clock := func() int64 { return int64(time.Since(epoch)) }
	for _, after := range []int64{-5, 1_000_000} {
		at := clock() + after
		if err := e.Alarm(at, clock); err != nil {
			t.Fatal(err)
		}
		runUntil(t, e, func() bool { return e.alarm == 0 })
		if clock() < at {
			t.Errorf("the alarm went off %d ns early", at-clock())
		}
	}
}
