package loop

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"io"
	"strings"
	"testing"
	"time"

	"github.com/valyala/bytebufferpool"

	"ticketing.example/codec"
	"ticketing.example/internal/socket"
	"ticketing.example/internal/test/need"
	"ticketing.example/internal/test/servertest"
	"ticketing.example/shard"
)

// held is as long as a key can be, so that fewer replies fill the kernel's buffers.
var held = strings.Repeat("k", codec.MaxKey)

// slowClient returns a client that does not read, whose session has n unsent
// replies, and the number of all replies that are due to it.
func slowClient(t *testing.T, srv *Server, n int) (p *peer, owed int) {
	t.Helper()
	l := srv.loops[0]
	p = dial(t, srv)
	p.acquire(1, 0, 250, held)
	p.want(codec.OpGranted)
	for {
		have := unsentOf(l)
		if have == n {
			return p, owed
		}
		if have > n {
			t.Fatalf("%d replies are unsent, want %d: passed it", have, n)
		}
		var b []byte
		for range min(64, n-have) {
			owed++
			b = codec.AppendAcquire(b, uint64(owed), 0, 30, held)
		}
		p.send(b)
		eventually(t, "the replies are made", func() bool {
			return queryLoop(l, func() bool { return l.shard.Counters().TimedOut == uint64(owed) })
		})
	}
}

// unsentOf returns how many replies the first session of l has not been sent, or -1
// when it has ended.
func unsentOf(l *loop) int {
	return queryLoop(l, func() int {
		if s := l.slots[0].session; s != nil {
			return s.out.replies
		}
		return -1
	})
}

// §7: 256 replies may be unsent. Then no further request is served until the client
// reads, and a client that reads gets every reply.
func TestUnsentReplies(t *testing.T) {
	srv := startServer(t, func(c *Config) { c.Loops = 1 })
	l := srv.loops[0]
	p, due := slowClient(t, srv, maxDue)
	const more = 1000
	var b []byte
	for range more {
		due++
		b = codec.AppendAcquire(b, uint64(due), 0, 30, held)
	}
	p.send(b)
	q := dial(t, srv)
	for range 10 {
		q.acquire(9, 0, 30, held)
		q.want(codec.OpTimeout) // others are served
	}
	if n := unsentOf(l); n != maxDue {
		t.Fatalf("%d unsent", n)
	}
	if n := queryLoop(l, func() uint64 { return l.shard.Counters().TimedOut }); n != uint64(due-more+10) {
		t.Fatalf("%d requests are served, want %d", n, due-more+10)
	}
	eventually(t, "operators see how much is not read", func() bool {
		queued := queryLoop(l, func() int { return socket.Unacknowledged(l.slots[0].session.fd) })
		all, err := srv.Connections(t.Context())
		const size = 1 + 8 + codec.MaxKey + 1
		return err == nil && all[0].Unread > queued+(maxDue-1)*size && all[0].Unread <= queued+maxDue*size
	})
	for i := range due {
		if r := p.want(codec.OpTimeout); r.Owner != uint64(i+1) {
			t.Fatalf("reply %d is for owner %d", i+1, r.Owner)
		}
	}
}

// notRead lets the time pass in which a client has to read. The kernels may still move
// what was written at the first checks.
func notRead(srv *Server) {
	for range 5 {
		letPass(srv, readTimeout)
		quiesce(srv)
		time.Sleep(time.Millisecond)
	}
}

// §7: a client that reads nothing for 10 s is disconnected, one that reads a little
// is not.
func TestReadTimeout(t *testing.T) {
	for _, reads := range []bool{false, true} {
		servertest.Conclusive(t, func() bool {
			srv := startServer(t, func(c *Config) { c.Loops = 1 })
			l := srv.loops[0]
			p, _ := slowClient(t, srv, maxDue)
			gone := func() bool { return queryLoop(l, func() bool { return l.ended[EndSlowReader] == 1 }) }
			begun := srv.clock()
			letPass(srv, readerCheckInterval) // the server checks for the first time
			quiesce(srv)
			letPass(srv, readTimeout/2)
			if quiesce(srv); gone() {
				if srv.clock().Sub(begun) < readTimeout {
					t.Fatal("disconnected after half the time")
				}
				return false
			}
			if !reads {
				eventually(t, "it is disconnected", func() bool { letPass(srv, readTimeout/2); return gone() })
				return true
			}
			for unsentOf(l) > 0 {
				p.want(codec.OpTimeout)
			}
			letPass(srv, 2*readTimeout)
			if quiesce(srv); gone() {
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
	slowClient(t, srv, 100)
	if !queryLoop(l, func() bool {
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
	p, owed := slowClient(t, srv, 200)
	for i := range owed {
		if r := p.want(codec.OpTimeout); r.Owner != uint64(i+1) {
			t.Fatalf("reply %d is for owner %d", i+1, r.Owner)
		}
	}
	p.acquire(1e6, 0, 30, held)
	p.want(codec.OpTimeout)
	if n := unsentOf(srv.loops[0]); n != 0 {
		t.Fatalf("%d unsent", n)
	}
}

// A slow client that half-closes still gets every reply exactly once.
func TestSlowHalfClosedClient(t *testing.T) {
	for _, unread := range []int{70, 150, maxDue} {
		t.Run(fmt.Sprint(unread), func(t *testing.T) {
			srv := startServer(t, func(c *Config) { c.Loops = 1 })
			p, owed := slowClient(t, srv, unread)
			p.halfClose()
			quiesce(srv)
			for i := range owed {
				if r := p.want(codec.OpTimeout); r.Owner != uint64(i+1) {
					t.Fatalf("reply %d is for owner %d", i+1, r.Owner)
				}
			}
			p.wantEnd()
			eventually(t, "the session is gone", func() bool { return srv.live.Load() == 0 })
			q := dial(t, srv) // q probably gets the previous session's descriptor
			q.acquire(9, 0, 30, held)
			q.want(codec.OpTimeout)
		})
	}
}

// An error to a slow client comes behind all replies that are due to it.
func TestErrorToSlowClient(t *testing.T) {
	srv := startServer(t, func(c *Config) { c.Loops = 1 })
	p, owed := slowClient(t, srv, 100)
	p.send([]byte("Xgarbage"))
	l := srv.loops[0]
	eventually(t, "the error waits behind them", func() bool { return queryLoop(l, func() bool { return l.slots[0].session.state == flushing }) })
	queryLoop(l, func() bool { // a wait has ended on another loop, which does not know yet
		l.answer(&message{kind: waitResult, session: l.slots[0].session.id, outcome: shard.TimedOut, Command: codec.Command{Keys: []byte("k")}})
		return true
	})
	got := 0
	for {
		r, err := p.read()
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
	if _, err := p.read(); err != io.EOF {
		t.Fatalf("after the error: %v", err)
	}
}

// §6.4: the end of a session has 10 s in all: for replies that are not decided, and then for a client
// that reads slowly.
func TestEndIsBoundedInAll(t *testing.T) {
	srv := startServer(t, func(c *Config) { c.Loops = 1 })
	p, l := dial(t, srv), srv.loops[0]
	if !queryLoop(l, func() bool {
		s, begun := l.slots[0].session, l.now
		l.endSession(s, EndBadOp)
		l.now = l.now.Add(9 * time.Second)
		l.enter(s, flushing)
		return s.since == begun
	}) {
		t.Error("the client has 10 s more once all is decided")
	}
	p.wantEnd()
}

// burst returns a client with n attempts of long keys whose waits end in 200 s.
func burst(t *testing.T, srv *Server, name string, n int) (p *peer) {
	t.Helper()
	h, p := dial(t, srv), dial(t, srv)
	var b []byte
	for i := range n {
		h.acquire(uint64(i), 0, 250, fmt.Sprintf("%s%0127d", name, i))
		h.want(codec.OpGranted)
		b = codec.AppendAcquire(b, uint64(i), 200, 250, fmt.Sprintf("%s%0127d", name, i))
	}
	p.send(b)
	eventually(t, "all wait", func() bool { return srv.budgets.Waiters.Used() == n })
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
			p := burst(t, srv, "a", n)
			letPass(srv, 200*time.Second)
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
			p.release(1, held)
			p.want(codec.OpNotHeld)

			burst(t, srv, "b", n)
			letPass(srv, 200*time.Second)
			eventually(t, "all waits have ended", func() bool { return srv.budgets.Waiters.Used() == 0 })
			notRead(srv)
			eventually(t, "the slow client is closed", func() bool {
				return srv.Snapshot(t.Context(), 0).ended(EndSlowReader) == 1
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

// ended is how many sessions have ended for a reason.
func (s Snapshot) ended(r EndReason) (n uint64) {
	for _, l := range s.Loops {
		n += l.Ended[r]
	}
	return n
}

// §7: a client that reads is not disconnected, even if the kernel has the same number of bytes
// for it at each check.
func TestReadIsNoticed(t *testing.T) {
	srv := startServer(t, func(c *Config) { c.Loops = 1 })
	l := srv.loops[0]
	p, _ := slowClient(t, srv, maxDue)
	s := queryLoop(l, func() *session {
		s := l.slots[0].session
		s.out.stalledSince = 0
		return s
	})
	for unsentOf(l) == maxDue { // until the kernel has taken more
		p.want(codec.OpTimeout)
	}
	if queryLoop(l, func() bool { return s.out.stalledSince == 0 }) {
		t.Error("a client that reads counts as one that does not")
	}
}

// A client that has read everything while the server stood still is not taken for one that does not read.
func TestReadDuringStallIsNoticed(t *testing.T) {
	srv := startServer(t, func(c *Config) { c.Loops = 1 })
	l := srv.loops[0]
	p, owed := slowClient(t, srv, 100)
	s := queryLoop(l, func() *session { return l.slots[0].session })
	stands, goOn, lives := make(chan struct{}), make(chan struct{}), make(chan bool, 1)
	l.do(func() {
		close(stands)
		<-goOn
		l.now = l.now.Add(readTimeout + readerCheckInterval)
		l.checkReader(s)
		lives <- s.state == open
	})
	<-stands
	for range owed - s.out.replies {
		p.want(codec.OpTimeout)
	}
	eventually(t, "all is acknowledged", func() bool { return socket.Unacknowledged(s.fd) == 0 })
	close(goOn)
	if !<-lives {
		t.Error("the client is closed as a slow reader")
	}
}
