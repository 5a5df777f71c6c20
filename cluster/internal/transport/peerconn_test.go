package transport

import (
	"bytes"
	"crypto/tls"
	"errors"
	"io"
	"math/rand/v2"
	"net"
	"testing"
	"time"

	"go.etcd.io/raft/v3/raftpb"
	"golang.org/x/sys/unix"

	"ticketing.example/internal/test/servertest"
)

// connPair returns both ends of a connection.
func connPair(t *testing.T, encrypted bool) (a, b *PeerConn) {
	t.Helper()
	var server, client *tls.Config
	if encrypted {
		ca := servertest.NewCA(t)
		client = &tls.Config{RootCAs: ca.Pool, Certificates: []tls.Certificate{ca.Issue("node").Certificate}}
		server = client.Clone()
		client.ServerName = servertest.Host
	}
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer ln.Close()
	if encrypted {
		ln = tls.NewListener(socketListener{ln}, server)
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
	if a, err = NewPeerConn(2, conn); err != nil {
		t.Fatal(err)
	}
	if b, err = NewPeerConn(1, <-ends); err != nil {
		t.Fatal(err)
	}
	for _, fd := range []int{a.fd, b.fd} { // so that it does not take much at once
		if err := errors.Join(unix.SetsockoptInt(fd, unix.SOL_SOCKET, unix.SO_SNDBUF, 256<<10), unix.SetsockoptInt(fd, unix.SOL_SOCKET, unix.SO_RCVBUF, 256<<10)); err != nil {
			t.Fatal(err)
		}
	}
	t.Cleanup(a.Close)
	t.Cleanup(b.Close)
	return a, b
}

func appendOf(index uint64, size int) *raftpb.Message {
	data := make([]byte, size)
	rand.NewChaCha8([32]byte{byte(index)}).Read(data)
	return &raftpb.Message{Type: raftpb.MsgApp.Enum(), To: new(uint64(2)), From: new(uint64(1)), Index: new(index),
		Entries: []*raftpb.Entry{{Data: data, Index: new(index + 1)}}}
}

// What a connection takes arrives whole and in order, also what the socket does not take at once.
func TestPeerConnCarriesMessages(t *testing.T) {
	for name, encrypted := range map[string]bool{"plain": false, "TLS": true} {
		t.Run(name, func(t *testing.T) {
			a, b := connPair(t, encrypted)
			sizes := []int{0, 1, 100, 16 << 10, 3 << 20, 5, MaxQueued, 7}
			var messages []*raftpb.Message
			for i, size := range sizes {
				messages = append(messages, appendOf(uint64(i), size))
			}
			next, refused := 0, 0
			var got []*raftpb.Message
			for end := time.Now().Add(servertest.Timeout); len(got) < len(sizes) && time.Now().Before(end); {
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
			if len(a.out) != 0 || cap(b.in) > maxIdleBuffer {
				t.Errorf("%d bytes wait, %d bytes are kept", len(a.out), cap(b.in))
			}
			if a.add(appendOf(0, maxFrame)) {
				t.Error("a message that is too long is taken")
			}
			a.Close()
			if err := b.receive(func(*raftpb.Message) {}); !errors.Is(err, io.EOF) {
				t.Errorf("behind the end: %v", err)
			}
		})
	}
}

// A frame that is too long, and one that is no message, close the connection.
func TestPeerConnRefusesOtherBytes(t *testing.T) {
	for _, bad := range []string{"\xff\xff\xff\xff", "\x00\x00\x00\x02\xff\xff"} {
		a, b := connPair(t, false)
		if _, errno := writeRaw(a.fd, []byte(bad)); errno != 0 {
			t.Fatal(errno)
		}
		var err error
		for end := time.Now().Add(servertest.Timeout); err == nil && time.Now().Before(end); {
			err = b.receive(func(m *raftpb.Message) { t.Errorf("%q is taken for %v", bad, m) })
		}
		if err == nil {
			t.Errorf("%q is taken", bad)
		}
	}
}

// A node that sends without a pause is read in pieces: after each, the node does its other work.
func TestPeerConnIsReadInPieces(t *testing.T) {
	for name, encrypted := range map[string]bool{"plain": false, "TLS": true} {
		t.Run(name, func(t *testing.T) {
			a, b := connPair(t, encrypted)
			if err := errors.Join(unix.SetsockoptInt(a.fd, unix.SOL_SOCKET, unix.SO_SNDBUF, 1<<20), unix.SetsockoptInt(b.fd, unix.SOL_SOCKET, unix.SO_RCVBUF, 1<<20)); err != nil {
				t.Fatal(err)
			}
			const size, most = 10_000, 20 * maxReceive
			sent, got := 0, 0
			send := func() { // send writes as much as the socket accepts
				for got < most && !a.blocked && a.add(appendOf(0, size)) {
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
			for end := time.Now().Add(servertest.Timeout); got < sent && time.Now().Before(end); {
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

func TestOnlyEntriesAreHeldBack(t *testing.T) {
	w, _ := connPair(t, false)
	mesh := &Mesh{conns: []*PeerConn{w}, hooks: Hooks{MayDelay: func(to uint64) bool { return to == 3 }}}
	beat := &raftpb.Message{Type: raftpb.MsgHeartbeat.Enum()}
	for name, c := range map[string]struct {
		to       uint64
		messages []*raftpb.Message
		waits    bool
	}{
		"entries":                    {3, []*raftpb.Message{appendOf(1, 10)}, true},
		"entries that are needed":    {2, []*raftpb.Message{appendOf(1, 10)}, false},
		"a heartbeat":                {3, []*raftpb.Message{beat}, false},
		"a heartbeat behind entries": {3, []*raftpb.Message{appendOf(1, 10), beat}, false},
		"a heartbeat before entries": {3, []*raftpb.Message{beat, appendOf(1, 10)}, false},
		"many entries":               {3, []*raftpb.Message{appendOf(1, maxIdleBuffer)}, false},
	} {
		w.To = c.to
		for _, m := range c.messages {
			m.To = &c.to
		}
		mesh.Send(c.messages)
		if waits := len(w.frames) > 0; waits != c.waits {
			t.Errorf("%s: waits %v", name, waits)
		}
		if millis := mesh.waitMillis(); c.waits && (millis < 0 || millis > DelayMillis) {
			t.Errorf("%s: the node may wait for %d ms", name, millis)
		}
		mesh.flush(true)
		if len(w.frames) > 0 {
			t.Errorf("%s: waits on", name)
		}
	}
}

// No event is lost while the way of waiting changes.
func TestIdleAndBusyWaiting(t *testing.T) {
	mesh, err := NewMesh(Hooks{}, nil)
	if err != nil {
		t.Fatal(err)
	}
	defer mesh.Close()
	e := mesh.events
	if err := unix.TimerfdSettime(e.tick, 0, &unix.ItimerSpec{}, nil); err != nil { // the test ticks
		t.Fatal(err)
	}
	for i, step := range []struct {
		wakes int
		idle  bool
	}{{maxIdleWaits, true}, {maxIdleWaits + 1, false}, {1, false}, {1, true}} {
		e.takeTick()
		for range step.wakes {
			time.AfterFunc(time.Millisecond, mesh.Wake)
			for ready := []unix.EpollEvent(nil); len(ready) == 0; {
				if ready, err = e.wait(-1); err != nil {
					t.Fatal(err)
				}
			}
		}
		if idle := e.parking != nil; idle != step.idle {
			t.Errorf("step %d: idle is %v", i, idle)
		}
	}
}
