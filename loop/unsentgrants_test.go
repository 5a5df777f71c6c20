package loop

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/valyala/bytebufferpool"
	"golang.org/x/sys/unix"

	"ticketing.example/codec"
	"ticketing.example/loop/socket"
)

// A grant whose reply was not sent to a slow client when its connection ends is released,
// however the connection ends (§3, "never left").
func TestUnsentGrantOfSlowClientIsReleased(t *testing.T) {
	reset := func(t *testing.T, _ *Server, p *testClient, _ int) {
		p.reset()
	}
	ends := map[string]func(t *testing.T, srv *Server, p *testClient, owed int){
		"reset": reset,
		"slow reader": func(t *testing.T, srv *Server, _ *testClient, _ int) {
			advancePastReadTimeout(srv)
		},
		"half-closed, then reset": func(t *testing.T, srv *Server, p *testClient, owed int) {
			l := srv.loops[0]
			p.halfClose()
			awaitTrue(t, "the FIN has been seen", func() bool {
				return runOnLoop(l, func() bool { s := l.slots[0].session; return s != nil && s.state > open })
			})
			reset(t, srv, p, owed)
		},
		"an error it does not read": func(t *testing.T, srv *Server, p *testClient, _ int) {
			l := srv.loops[0]
			p.send([]byte("X"))
			awaitTrue(t, "the session fails", func() bool {
				return runOnLoop(l, func() bool { return l.slots[0].session.state == flushing })
			})
			runOnLoop(l, func() bool { // the closing timeout expires now
				s := l.slots[0].session
				l.setDeadline(s, l.now)
				return true
			})
		},
	}
	for name, end := range ends {
		t.Run(name, func(t *testing.T) {
			srv := startServer(t, func(c *Config) { c.Loops = 1 })
			p, owed := dialSlowReader(t, srv, 100)
			p.sendAcquire(1e9, 0, 250, "unsent")
			awaitTrue(t, "it is granted", func() bool { return srv.budgets.Keys.Used() == 2 })
			end(t, srv, p, owed)
			awaitTrue(t, "the grant is given back", func() bool { return srv.budgets.Keys.Used() == 1 })
			awaitTrue(t, "the session is gone", func() bool { return srv.live.Load() == 0 })
			advanceClock(srv, 2*readerCheckInterval)
			if awaitLoopsIdle(srv); srv.panics.Load() > 0 {
				t.Error("a timer of the session is left")
			}
			q := dial(t, srv)
			q.sendAcquire(1, 0, 30, "unsent")
			q.wantReply(codec.OpGranted)
			q.sendAcquire(1, 0, 30, longKey) // this grant was read, so its lease stands
			q.wantReply(codec.OpTimeout)
		})
	}
}

// An unsent grant goes to the next waiter in the turn in which its client leaves.
func TestUnsentGrantGoesToTheNext(t *testing.T) {
	srv := startServer(t, func(c *Config) { c.Loops = 1 })
	l := srv.loops[0]
	p, q := dial(t, srv), dial(t, srv)
	token := p.mustAcquire(0, 250, "k")
	q.sendAcquire(2, 250, 250, "k")
	awaitTrue(t, "it waits", func() bool { return srv.budgets.Waiters.Used() == 1 })
	if n := runOnLoop(l, func() int {
		s := l.slots[0].session
		l.reply(s, &message{Command: codec.Command{Token: token, Keys: []byte("k")}}, codec.StatusGranted) // simulates an unsent grant
		l.endSession(s, EndReset)
		l.finish()
		return len(l.shard.Events())
	}); n != 0 {
		t.Errorf("%d outcomes are left for a later turn", n)
	}
	q.wantReply(codec.OpGranted)
}

// §3.10: when the connection of a slow client ends, only those grants are released that the client
// cannot read any more.
func TestGrantsThatAClientCanReadAreNotReleased(t *testing.T) {
	srv := startServer(t, func(c *Config) { c.Loops = 1 })
	const n = 4000 // more than the kernel's buffers hold
	h, p, q := dial(t, srv), dial(t, srv), dial(t, srv)
	var wanted []byte
	for i := range n {
		key := fmt.Sprintf("%0128d", i)
		h.sendAcquire(uint64(i), 0, 200, key)
		h.wantReply(codec.OpGranted)
		wanted = codec.AppendAcquire(wanted, uint64(i), 250, 250, key)
	}
	p.send(wanted)
	awaitTrue(t, "all wait", func() bool { return srv.budgets.Waiters.Used() == n })
	advanceClock(srv, 200*time.Second)
	awaitTrue(t, "all are granted", func() bool { return srv.budgets.Waiters.Used() == 0 })
	advancePastReadTimeout(srv)
	awaitTrue(t, "the slow client is closed", func() bool { return srv.live.Load() == 2 })
	read := 0
	for ; ; read++ {
		r, err := p.readReply()
		if err != nil {
			break
		}
		q.sendRelease(r.Token, string(r.Text))
		q.wantReply(codec.OpReleased)
	}
	if left := srv.budgets.Keys.Used(); read == 0 || read == n || left != 0 {
		t.Errorf("the client has read %d of %d grants, and %d keys stay locked although no client has their tokens", read, n, left)
	}
}

// A key is handed over to a client whose connection was reset, and the loop learns that
// from the failing write. The key does not stay locked.
func TestHandOverToResetClient(t *testing.T) {
	if socket.Portable {
		t.Skip("only the kernel reports a reset to the very next write")
	}
	srv := startServer(t, func(c *Config) { c.Loops = 1 })
	h, w := dial(t, srv), dial(t, srv)
	h.sendAcquire(1, 0, 250, "k")
	g := h.wantReply(codec.OpGranted)
	w.sendAcquire(2, 250, 250, "k")
	awaitTrue(t, "it waits", func() bool { return srv.budgets.Waiters.Used() == 1 })
	resume := stallLoop(t, srv.loops[0])
	h.sendRelease(g.Token, "k") // is ready first and so served first
	awaitTrue(t, "the release has arrived", func() bool {
		raw, err := h.tcp.SyscallConn()
		left := 1
		return err == nil && raw.Control(func(fd uintptr) { left, _ = unix.IoctlGetInt(int(fd), unix.SIOCOUTQ) }) == nil && left == 0
	})
	w.reset()
	resume()
	h.wantReply(codec.OpReleased)
	awaitTrue(t, "the client is gone", func() bool { return srv.live.Load() == 1 })
	if n := runOnLoop(srv.loops[0], func() uint64 { return srv.loops[0].shard.Counters().Handovers }); n != 1 {
		t.Fatalf("%d hand-overs: the reset came first, the test shows nothing", n)
	}
	if n := srv.budgets.Keys.Used(); n != 0 {
		t.Fatalf("%d keys have no holder and are not free", n)
	}
}

// Frames that were sent whole are forgotten, and no others, wherever a write ends.
func TestOutputDropsOnlyFullySentFrames(t *testing.T) {
	var frames []byte
	var ledger bytebufferpool.ByteBuffer
	var starts []int
	for i := range 5 {
		starts = append(starts, len(frames))
		frames = codec.AppendGranted(frames, uint64(i+1), uint64(i), "key")
		addGrantItem(&ledger, len(frames)-starts[i], uint64(i+1), []byte("key"))
	}
	for sent := range frames {
		o := output{frames: &bytebufferpool.ByteBuffer{B: slices.Clone(frames)}, ledger: &bytebufferpool.ByteBuffer{B: slices.Clone(ledger.B)}, replies: 5}
		for _, n := range []int{sent / 2, sent - sent/2} {
			new(loop).sentFrames(&o, n)
		}
		first := 0
		for first+1 < len(starts) && starts[first+1] <= sent {
			first++
		}
		var unsent []uint64
		o.unsentGrants(func(_ []byte, _ codec.Permits, token uint64) { unsent = append(unsent, token) })
		if !slices.Equal(unsent, []uint64{1, 2, 3, 4, 5}[first:]) {
			t.Fatalf("%d sent: grants %v count as unsent", sent, unsent)
		}
		if want := string(frames[starts[first]:]); string(o.frames.B) != want || o.sent != sent-starts[first] || o.replies != 5-first {
			t.Fatalf("%d sent: %d bytes kept, %d of them sent, %d replies; want %d, %d, %d", sent,
				len(o.frames.B), o.sent, o.replies, len(want), sent-starts[first], 5-first)
		}
	}
}

// §3.6: a wait that was asked for while the other loop was in a long turn is not
// counted from the beginning of that turn.
func TestWaitOnAnotherLoopDoesNotTimeOutEarly(t *testing.T) {
	srv := startServer(t, nil)
	here, there := srv.loops[0], srv.loops[1]
	key := keysOnLoop(there, 1)[0]
	h, p := dialOnLoop(t, srv, here), dialOnLoop(t, srv, here)
	h.sendAcquire(1, 0, 60, key)
	h.wantReply(codec.OpGranted)
	resume := stallLoop(t, there)
	time.Sleep(100 * time.Millisecond) // the turn that is long
	start := time.Now()
	p.sendAcquire(2, 1, 30, key)
	awaitTrue(t, "it is on its way", func() bool { return srv.budgets.Acquires.Used() == 1 })
	resume()
	p.wantReply(codec.OpTimeout)
	if d := time.Since(start); d < time.Second {
		t.Fatalf("a wait of 1 s ended after %v", d)
	}
}
