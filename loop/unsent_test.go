package loop

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"io"
	"testing"
	"time"

	"github.com/valyala/bytebufferpool"

	"ticketing.example/codec"
	"ticketing.example/internal/test/need"
	"ticketing.example/internal/test/servertest"
	"ticketing.example/loop/socket"
	"ticketing.example/shard"
)

// §7: 256 replies may be unsent. Then no further request is served until the client
// reads, and a client that reads gets every reply.
func TestUnsentReplies(t *testing.T) {
	srv := startServer(t, func(c *Config) { c.Loops = 1 })
	l := srv.loops[0]
	p, due := dialSlowReader(t, srv, maxDue)
	const more = 1000
	var b []byte
	for range more {
		due++
		b = codec.AppendAcquire(b, uint64(due), 0, 30, longKey)
	}
	p.send(b)
	q := dial(t, srv)
	for range 10 {
		q.sendAcquire(9, 0, 30, longKey)
		q.wantReply(codec.OpTimeout) // others are served
	}
	if n := unsentReplies(l); n != maxDue {
		t.Fatalf("%d unsent", n)
	}
	if n := runOnLoop(l, func() uint64 { return l.shard.Counters().TimedOut }); n != uint64(due-more+10) {
		t.Fatalf("%d requests are served, want %d", n, due-more+10)
	}
	awaitTrue(t, "operators see how much is not read", func() bool {
		queued := runOnLoop(l, func() int { return socket.Unacknowledged(l.slots[0].session.fd) })
		all, err := srv.Connections(t.Context())
		const size = 1 + 8 + codec.MaxKey + 1
		return err == nil && all[0].Unread > queued+(maxDue-1)*size && all[0].Unread <= queued+maxDue*size
	})
	for i := range due {
		if r := p.wantReply(codec.OpTimeout); r.Owner != uint64(i+1) {
			t.Fatalf("reply %d is for owner %d", i+1, r.Owner)
		}
	}
}

// §7: a client that reads nothing for 10 s is disconnected, one that reads a little
// is not.
func TestReadTimeout(t *testing.T) {
	for _, reads := range []bool{false, true} {
		servertest.Conclusive(t, func() bool {
			srv := startServer(t, func(c *Config) { c.Loops = 1 })
			l := srv.loops[0]
			p, _ := dialSlowReader(t, srv, maxDue)
			gone := func() bool { return runOnLoop(l, func() bool { return l.ended[EndSlowReader] == 1 }) }
			begun := srv.clock()
			advanceClock(srv, readerCheckInterval) // the server checks for the first time
			awaitLoopsIdle(srv)
			advanceClock(srv, readTimeout/2)
			if awaitLoopsIdle(srv); gone() {
				if srv.clock().Sub(begun) < readTimeout {
					t.Fatal("disconnected after half the time")
				}
				return false
			}
			if !reads {
				awaitTrue(t, "it is disconnected", func() bool { advanceClock(srv, readTimeout/2); return gone() })
				return true
			}
			for unsentReplies(l) > 0 {
				p.wantReply(codec.OpTimeout)
			}
			advanceClock(srv, 2*readTimeout)
			if awaitLoopsIdle(srv); gone() {
				t.Fatal("disconnected though it reads")
			}
			return true
		})
	}
}

// A client that has read something since the last check has 10 s again.
func TestReadTimeoutBeginsAnew(t *testing.T) {
	srv := startServer(t, func(c *Config) { c.Loops = 1 })
	l := srv.loops[0]
	dialSlowReader(t, srv, 100)
	if !runOnLoop(l, func() bool {
		s := l.slots[0].session
		l.deadlines.Cancel(s.out.readerTimer)
		s.out.unacked = -1 // the kernel has another number of bytes now
		l.now = l.now.Add(readTimeout)
		l.checkReader(s)
		return s.state == open && s.out.stalledSince == l.now
	}) {
		t.Error("a client that reads is taken for one that does not")
	}
}

// A slow client that reads in the end gets everything, in order.
func TestSlowClientCatchesUp(t *testing.T) {
	srv := startServer(t, func(c *Config) { c.Loops = 1 })
	p, owed := dialSlowReader(t, srv, 200)
	for i := range owed {
		if r := p.wantReply(codec.OpTimeout); r.Owner != uint64(i+1) {
			t.Fatalf("reply %d is for owner %d", i+1, r.Owner)
		}
	}
	p.sendAcquire(1e6, 0, 30, longKey)
	p.wantReply(codec.OpTimeout)
	if n := unsentReplies(srv.loops[0]); n != 0 {
		t.Fatalf("%d unsent", n)
	}
}

// A slow client that half-closes still gets every reply exactly once.
func TestSlowHalfClosedClient(t *testing.T) {
	for _, unread := range []int{70, 150, maxDue} {
		t.Run(fmt.Sprint(unread), func(t *testing.T) {
			srv := startServer(t, func(c *Config) { c.Loops = 1 })
			p, owed := dialSlowReader(t, srv, unread)
			p.halfClose()
			awaitLoopsIdle(srv)
			for i := range owed {
				if r := p.wantReply(codec.OpTimeout); r.Owner != uint64(i+1) {
					t.Fatalf("reply %d is for owner %d", i+1, r.Owner)
				}
			}
			p.wantEOF()
			awaitTrue(t, "the session is gone", func() bool { return srv.live.Load() == 0 })
			q := dial(t, srv) // q probably gets the previous session's descriptor
			q.sendAcquire(9, 0, 30, longKey)
			q.wantReply(codec.OpTimeout)
		})
	}
}

// An error to a slow client comes behind all replies that are due to it.
func TestErrorToSlowClient(t *testing.T) {
	srv := startServer(t, func(c *Config) { c.Loops = 1 })
	p, owed := dialSlowReader(t, srv, 100)
	p.send([]byte("Xgarbage"))
	l := srv.loops[0]
	awaitTrue(t, "the error waits behind them", func() bool { return runOnLoop(l, func() bool { return l.slots[0].session.state == flushing }) })
	runOnLoop(l, func() bool { // a wait has ended on another loop, which does not know yet
		l.answer(&message{kind: waitResult, session: l.slots[0].session.id, outcome: shard.TimedOut, Command: codec.Command{Keys: []byte("k")}})
		return true
	})
	got := 0
	for {
		r, err := p.readReply()
		if err != nil {
			t.Fatalf("after %d of %d replies: %v", got, owed, err)
		}
		if r.Op == codec.OpError {
			break
		}
		got++
	}
	if got != owed {
		t.Fatalf("%d replies before the error, want %d", got, owed)
	}
	if _, err := p.readReply(); err != io.EOF {
		t.Fatalf("after the error: %v", err)
	}
}

// §6.4: the end of a session has 10 s in all: for replies that are not decided, and then for a client
// that reads slowly.
func TestClosingSessionHasOneTimeoutInTotal(t *testing.T) {
	srv := startServer(t, func(c *Config) { c.Loops = 1 })
	p, l := dial(t, srv), srv.loops[0]
	if !runOnLoop(l, func() bool {
		s, begun := l.slots[0].session, l.now
		l.endSession(s, EndBadOp)
		l.now = l.now.Add(9 * time.Second)
		l.enter(s, flushing)
		return s.since == begun
	}) {
		t.Error("the client has 10 s more once all is decided")
	}
	p.wantEOF()
}

// dialWithWaiters returns a client that waits for n long keys, which another client holds. The waits time out in 200 s.
func dialWithWaiters(t *testing.T, srv *Server, name string, n int) (p *testClient) {
	t.Helper()
	h, p := dial(t, srv), dial(t, srv)
	var b []byte
	for i := range n {
		h.sendAcquire(uint64(i), 0, 250, fmt.Sprintf("%s%0127d", name, i))
		h.wantReply(codec.OpGranted)
		b = codec.AppendAcquire(b, uint64(i), 200, 250, fmt.Sprintf("%s%0127d", name, i))
	}
	p.send(b)
	awaitTrue(t, "all wait", func() bool { return srv.budgets.Waiters.Used() == n })
	return p
}

// A client that reads is not taken for a slow one, however many replies are due
// to it in one instant; one that does not read is.
func TestBurstOfReplies(t *testing.T) {
	need.Slow(t)
	const n, size = 4000, 1 + 8 + codec.MaxKey + 1
	for _, loops := range []int{1, 4} {
		t.Run(fmt.Sprintf("loops=%d", loops), func(t *testing.T) {
			srv := startServer(t, func(c *Config) { c.Loops = loops })
			p := dialWithWaiters(t, srv, "a", n)
			advanceClock(srv, 200*time.Second)
			all := make([]byte, n*size)
			if _, err := io.ReadFull(p.r, all); err != nil {
				t.Fatal(err)
			}
			for i := range n {
				reply := all[i*size : (i+1)*size]
				owner := binary.BigEndian.Uint64(reply[1:])
				if want := codec.AppendTimeout(nil, owner, fmt.Sprintf("a%0127d", owner)); !bytes.Equal(reply, want) {
					t.Fatalf("reply %d is %q, want %q", i, reply, want)
				}
			}
			p.sendRelease(1, longKey)
			p.wantReply(codec.OpNotHeld)

			dialWithWaiters(t, srv, "b", n)
			advanceClock(srv, 200*time.Second)
			awaitTrue(t, "all waits have ended", func() bool { return srv.budgets.Waiters.Used() == 0 })
			advancePastReadTimeout(srv)
			awaitTrue(t, "the slow client is closed", func() bool {
				return srv.Snapshot(t.Context(), 0).sessionsEndedBy(EndSlowReader) == 1
			})
		})
	}
}

// The memory of a burst is not kept for later replies.
func TestLargeBuffersAreNotKept(t *testing.T) {
	var kept buffers
	for _, size := range []int{1 << 20, 1 << 10} {
		kept.Put(&bytebufferpool.ByteBuffer{B: make([]byte, size)})
	}
	if len(kept) != 1 || cap(kept[0].B) != 1<<10 {
		t.Errorf("%d buffers are kept, the first of %d bytes", len(kept), cap(kept[0].B))
	}
}

// §7: a client that reads is not disconnected, even if the kernel has the same number of bytes
// for it at each check.
func TestClientThatKeepsReadingStaysConnected(t *testing.T) {
	srv := startServer(t, func(c *Config) { c.Loops = 1 })
	l := srv.loops[0]
	p, _ := dialSlowReader(t, srv, maxDue)
	s := runOnLoop(l, func() *session {
		s := l.slots[0].session
		s.out.stalledSince = 0
		return s
	})
	for unsentReplies(l) == maxDue { // until the kernel has taken more
		p.wantReply(codec.OpTimeout)
	}
	if runOnLoop(l, func() bool { return s.out.stalledSince == 0 }) {
		t.Error("a client that reads counts as one that does not")
	}
}

// A client that has read everything while its loop was stalled is not closed as a slow reader.
func TestReadDuringStallIsNoticed(t *testing.T) {
	srv := startServer(t, func(c *Config) { c.Loops = 1 })
	l := srv.loops[0]
	p, owed := dialSlowReader(t, srv, 100)
	s := runOnLoop(l, func() *session { return l.slots[0].session })
	stalled, resume, stillOpen := make(chan struct{}), make(chan struct{}), make(chan bool, 1)
	l.do(func() {
		close(stalled)
		<-resume
		l.now = l.now.Add(readTimeout + readerCheckInterval)
		l.checkReader(s)
		stillOpen <- s.state == open
	})
	<-stalled
	for range owed - s.out.replies {
		p.wantReply(codec.OpTimeout)
	}
	awaitTrue(t, "all is acknowledged", func() bool { return socket.Unacknowledged(s.fd) == 0 })
	close(resume)
	if !<-stillOpen {
		t.Error("the client is closed as a slow reader")
	}
}
