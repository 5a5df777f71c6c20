package cluster

import (
	"bytes"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"net/http"
	"slices"
	"testing"
	"time"

	"go.etcd.io/raft/v3/raftpb"
	"golang.org/x/sys/unix"

	"ticketing.example/cluster/core"
	"ticketing.example/cluster/state"
	"ticketing.example/internal/test/servertest"
)

// wirePair returns both ends of a wire.
func wirePair(t *testing.T, encrypted bool) (a, b *wire) {
	t.Helper()
	var server, client *tls.Config
	if encrypted {
		var cfg Config
		newAuthority(t).give(&cfg)
		var err error
		if client, err = cfg.clientTLS(); err != nil {
			t.Fatal(err)
		}
		server = client.Clone()
		client.ServerName = servertest.Host
	}
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer ln.Close()
	if encrypted {
		ln = tls.NewListener(sockets{ln}, server)
	}
	ends := make(chan net.Conn, 1)
	go func() {
		c, err := ln.Accept()
		if encrypted && err == nil {
			err = c.(*tls.Conn).Handshake()
		}
		if err != nil {
			t.Error(err)
		}
		ends <- c
	}()
	conn, err := net.Dial("tcp", ln.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	if encrypted {
		c := tls.Client(&socket{Conn: conn}, client)
		if err := c.Handshake(); err != nil {
			t.Fatal(err)
		}
		conn = c
	}
	if a, err = newWire(2, conn); err != nil {
		t.Fatal(err)
	}
	if b, err = newWire(1, <-ends); err != nil {
		t.Fatal(err)
	}
	for _, fd := range []int{a.fd, b.fd} { // so that it does not take much at once
		if err := errors.Join(unix.SetsockoptInt(fd, unix.SOL_SOCKET, unix.SO_SNDBUF, 256<<10), unix.SetsockoptInt(fd, unix.SOL_SOCKET, unix.SO_RCVBUF, 256<<10)); err != nil {
			t.Fatal(err)
		}
	}
	t.Cleanup(a.close)
	t.Cleanup(b.close)
	return a, b
}

func appendOf(index uint64, size int) *raftpb.Message {
	data := make([]byte, size)
	rand.NewChaCha8([32]byte{byte(index)}).Read(data)
	return &raftpb.Message{Type: raftpb.MsgApp.Enum(), To: new(uint64(2)), From: new(uint64(1)), Index: new(index),
		Entries: []*raftpb.Entry{{Data: data, Index: new(index + 1)}}}
}

// What a wire takes arrives whole and in order, also what the socket does not take at once.
func TestWireCarriesMessages(t *testing.T) {
	for name, encrypted := range map[string]bool{"plain": false, "TLS": true} {
		t.Run(name, func(t *testing.T) {
			a, b := wirePair(t, encrypted)
			sizes := []int{0, 1, 100, 16 << 10, 3 << 20, 5, maxQueued, 7}
			var messages []*raftpb.Message
			for i, size := range sizes {
				messages = append(messages, appendOf(uint64(i), size))
			}
			next, refused := 0, 0
			var got []*raftpb.Message
			for end := time.Now().Add(servertest.Patience); len(got) < len(sizes) && time.Now().Before(end); {
				for next < len(sizes) {
					if !a.add(messages[next]) {
						refused++ // the buffer is full
						break
					}
					next++
					if err := a.flush(); err != nil {
						t.Fatal(err)
					}
				}
				if err := a.flush(); err != nil {
					t.Fatal(err)
				}
				if err := b.receive(func(m *raftpb.Message) { got = append(got, m) }); err != nil {
					t.Fatal(err)
				}
			}
			for i, m := range got {
				want := messages[i]
				if m.GetIndex() != uint64(i) || !bytes.Equal(m.GetEntries()[0].GetData(), want.GetEntries()[0].GetData()) {
					t.Errorf("message %d is of index %d with %d bytes, want %d", i, m.GetIndex(), len(m.GetEntries()[0].GetData()), sizes[i])
				}
			}
			if len(got) != len(sizes) || refused == 0 {
				t.Errorf("%d of %d messages arrived; refused %d times", len(got), len(sizes), refused)
			}
			if len(a.out) != 0 || cap(b.in) > keptWire {
				t.Errorf("%d bytes wait, %d bytes are kept", len(a.out), cap(b.in))
			}
			if a.add(appendOf(0, maxFrame)) {
				t.Error("a message that is too long is taken")
			}
			a.close()
			if err := b.receive(func(*raftpb.Message) {}); !errors.Is(err, io.EOF) {
				t.Errorf("behind the end: %v", err)
			}
		})
	}
}

// A frame that is too long, and one that is no message, end the wire.
func TestWireRefusesOtherBytes(t *testing.T) {
	for _, bad := range []string{"\xff\xff\xff\xff", "\x00\x00\x00\x02\xff\xff"} {
		a, b := wirePair(t, false)
		if _, errno := writeRaw(a.fd, []byte(bad)); errno != 0 {
			t.Fatal(errno)
		}
		var err error
		for end := time.Now().Add(servertest.Patience); err == nil && time.Now().Before(end); {
			err = b.receive(func(m *raftpb.Message) { t.Errorf("%q is taken for %v", bad, m) })
		}
		if err == nil {
			t.Errorf("%q is taken", bad)
		}
	}
}

// A node that sends without a pause is read in pieces: after each, the node does its other work.
func TestWireIsReadInPieces(t *testing.T) {
	for name, encrypted := range map[string]bool{"plain": false, "TLS": true} {
		t.Run(name, func(t *testing.T) {
			a, b := wirePair(t, encrypted)
			if err := errors.Join(unix.SetsockoptInt(a.fd, unix.SOL_SOCKET, unix.SO_SNDBUF, 1<<20), unix.SetsockoptInt(b.fd, unix.SOL_SOCKET, unix.SO_RCVBUF, 1<<20)); err != nil {
				t.Fatal(err)
			}
			const size, most = 10_000, 20 * maxReceive
			sent, got := 0, 0
			send := func() { // as much as the socket takes
				for got < most && !a.backlog && a.add(appendOf(0, size)) {
					sent += size
					if err := a.flush(); err != nil {
						t.Fatal(err)
					}
				}
				if err := a.flush(); err != nil {
					t.Fatal(err)
				}
			}
			send()
			if err := b.receive(func(*raftpb.Message) { got += size; send() }); err != nil {
				t.Fatal(err)
			}
			if got > maxReceive {
				t.Errorf("%d bytes are read at once, want %d at most", got, maxReceive)
			}
			for end := time.Now().Add(servertest.Patience); got < sent && time.Now().Before(end); {
				if err := errors.Join(a.flush(), b.receive(func(*raftpb.Message) { got += size })); err != nil {
					t.Fatal(err)
				}
			}
			if got != sent {
				t.Errorf("of %d bytes %d arrived", sent, got)
			}
		})
	}
}

// Only entries wait for the next ones, and only those for a follower that a majority does not need.
func TestWhatMayWait(t *testing.T) {
	n := byHand(t)
	n.found(t, state.Member{Name: "n2", ID: 2}, state.Member{Name: "n3", ID: 3})
	n.core.Campaign()
	n.passes(t)
	answer := func(from uint64, kind raftpb.MessageType, term uint64) {
		t.Helper()
		last := n.core.Position().Index
		if err := n.core.Step(&raftpb.Message{Type: kind.Enum(), From: &from, To: &n.id, Term: &term, Index: &last}); err != nil {
			t.Fatal(err)
		}
		n.passes(t)
	}
	answer(2, raftpb.MsgPreVoteResp, n.core.Term()+1)
	answer(2, raftpb.MsgVoteResp, n.core.Term())
	answer(2, raftpb.MsgAppResp, n.core.Term())
	answer(3, raftpb.MsgAppResp, n.core.Term()) // too late to matter
	w, _ := wirePair(t, false)
	n.wires = []*wire{w}
	defer func() { n.wires = nil }()
	beat := &raftpb.Message{Type: raftpb.MsgHeartbeat.Enum()}
	for name, c := range map[string]struct {
		to       uint64
		sync     time.Duration
		messages []*raftpb.Message
		waits    bool
	}{
		"entries":                     {3, 0, []*raftpb.Message{appendOf(1, 10)}, true},
		"entries that are needed":     {2, 0, []*raftpb.Message{appendOf(1, 10)}, false},
		"a heartbeat":                 {3, 0, []*raftpb.Message{beat}, false},
		"a heartbeat behind entries":  {3, 0, []*raftpb.Message{appendOf(1, 10), beat}, false},
		"a heartbeat before entries":  {3, 0, []*raftpb.Message{beat, appendOf(1, 10)}, false},
		"many entries":                {3, 0, []*raftpb.Message{appendOf(1, keptWire)}, false},
		"entries, and a disk is slow": {3, time.Second, []*raftpb.Message{appendOf(1, 10)}, false},
	} {
		w.to = c.to
		for _, m := range c.messages {
			m.To = &c.to
		}
		n.meter.median.Store(int64(c.sync))
		n.send(c.messages)
		if waits := len(w.frames) > 0; waits != c.waits {
			t.Errorf("%s: waits %v", name, waits)
		}
		if millis := n.waitMillis(); c.waits && (millis < 0 || millis > holdMillis) {
			t.Errorf("%s: the node may wait for %d ms", name, millis)
		}
		n.flush(true)
		if len(w.frames) > 0 {
			t.Errorf("%s: waits on", name)
		}
	}
}

// The length of a tick says how soon a leader that has died is replaced.
func TestTicks(t *testing.T) {
	e, err := newEvents()
	if err != nil {
		t.Fatal(err)
	}
	defer e.close()
	var timer unix.ItimerSpec
	if err := unix.TimerfdGettime(e.tick, &timer); err != nil || timer.Interval.Nano() != int64(50*time.Millisecond) {
		t.Errorf("a tick is %v: %v", time.Duration(timer.Interval.Nano()), err)
	}
}

// A new wire takes the place of the one before, which may hang. When the wire to the leader has ended, the
// node stands for election as soon as the leader was silent for long enough.
func TestWiresThatEnd(t *testing.T) {
	n := byHand(t)
	n.found(t, state.Member{Name: "n2", ID: 2})
	before, _ := wirePair(t, false)
	after, _ := wirePair(t, false)
	n.addWire(before)
	n.addWire(after)
	if len(n.wires) != 1 || n.wireTo(2) != after || !before.closed.Load() {
		t.Errorf("%d wires", len(n.wires))
	}
	beat := &raftpb.Message{Type: raftpb.MsgHeartbeat.Enum(), From: new(uint64(2)), To: new(n.id), Term: new(n.core.Term())}
	if err := n.core.Step(beat); err != nil {
		t.Fatal(err)
	}
	n.passes(t)
	n.cutWire(2)
	for range 500 / core.TickMillis {
		n.core.Tick()
	}
	r, err := n.core.Ready(time.Since(n.began))
	if err != nil {
		t.Fatal(err)
	}
	if !slices.ContainsFunc(r.Messages, func(m *raftpb.Message) bool { return m.GetType() == raftpb.MsgPreVote }) {
		t.Error("it does not stand for election")
	}
	n.core.Persisted()
}

// wiredTo waits until a node has wires to all others.
func (r *rig) wiredTo(t *testing.T, n *running, others int) {
	t.Helper()
	for end := time.Now().Add(servertest.Patience); time.Now().Before(end); time.Sleep(time.Millisecond) {
		wires := 0
		if err := n.do(t.Context(), func(*core.Core) error { wires = len(n.wires); return nil }); err != nil {
			t.Fatal(err)
		}
		if wires == others {
			return
		}
	}
	t.Fatalf("%s has not %d wires", n.cfg.Node, others)
}

// Nodes have wires to each other, with TLS too. One that breaks is replaced, and nothing that
// is decided meanwhile is lost.
func TestNodesHaveWires(t *testing.T) {
	t.Parallel()
	for name, change := range map[string]func(*Config){"plain": func(*Config) {}, "TLS": newAuthority(t).give} {
		t.Run(name, func(t *testing.T) {
			r := newRig(t, 3, change)
			for round := range 5 {
				for _, n := range r.nodes {
					r.wiredTo(t, n, 2)
				}
				for i := range 20 {
					if i == 10 {
						broken := r.other(r.leader())
						broken.inbox.call(func(*core.Core) {
							for _, w := range broken.wires {
								_ = unix.Shutdown(w.fd, unix.SHUT_RDWR)
							}
						})
					}
					r.grant(string(rune('a'+round)) + string(rune('a'+i)))
				}
			}
			if s := r.same(); s.Keys != 100 {
				t.Errorf("%d keys are held, want 100", s.Keys)
			}
		})
	}
}

// Only a member gets a wire: another host can neither take the places of
// members, nor end the wires that this node has made.
func TestWiresAreForMembers(t *testing.T) {
	t.Parallel()
	r := newRig(t, 3)
	r.leader()
	for _, n := range r.nodes {
		r.wiredTo(t, n, 2)
	}
	for _, n := range r.nodes {
		for _, from := range append([]uint64{0, 4711}, n.view.Load().Voters...) {
			req, err := http.NewRequestWithContext(t.Context(), http.MethodGet, "http://"+n.cfg.listen()+wirePath, nil)
			if err != nil {
				t.Fatal(err)
			}
			for name, value := range map[string]string{"Connection": "Upgrade", "Upgrade": wireProtocol, "Ticketing-Cluster": n.cfg.Cluster,
				"Ticketing-From": fmt.Sprintf("%x", from), "Ticketing-To": fmt.Sprintf("%x", n.id)} {
				req.Header.Set(name, value)
			}
			resp, err := http.DefaultTransport.RoundTrip(req)
			if err != nil {
				t.Fatal(err)
			}
			resp.Body.Close()
			want := http.StatusForbidden
			if slices.Contains(n.view.Load().Voters, from) && from != n.id {
				want = http.StatusSwitchingProtocols
			}
			if resp.StatusCode != want {
				t.Errorf("%x asks %x: %s, want %d", from, n.id, resp.Status, want)
			}
		}
	}
}
