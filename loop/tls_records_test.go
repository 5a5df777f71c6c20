package loop

import (
	"bytes"
	"crypto/tls"
	"errors"
	"io"
	"net"
	"strings"
	"testing"

	"ticketing.example/auth"
	"ticketing.example/codec"
)

// awaitSessionEndedBy waits until the server's only session has ended for this reason.
func awaitSessionEndedBy(t *testing.T, srv *Server, reason EndReason) {
	t.Helper()
	l := srv.loops[0]
	awaitTrue(t, "it ends as "+reason.String(), func() bool {
		return runOnLoop(l, func() bool { return l.ended[reason] == 1 }) && srv.live.Load() == 0
	})
}

// byteByByteConn sends every byte in a segment of its own.
type byteByByteConn struct{ net.Conn }

func (c byteByByteConn) Write(b []byte) (int, error) {
	for i := range b {
		if _, err := c.Conn.Write(b[i : i+1]); err != nil {
			return i, err
		}
	}
	return len(b), nil
}

// Records of one byte, records that arrive byte by byte, handshake included, and
// both at once carry the same frames; so does a record with many of them.
func TestTLSInPieces(t *testing.T) {
	for _, version := range []uint16{tls.VersionTLS12, tls.VersionTLS13} {
		for _, c := range []struct {
			name     string
			size     int // bytes in a record
			dribbled bool
		}{{"records of a byte", 1, false}, {"byte by byte", 1 << 14, true}, {"both", 1, true}, {"big records", 1 << 14, false}} {
			t.Run(tls.VersionName(version)+", "+c.name, func(t *testing.T) {
				srv := startTLSServer(t)
				raw, err := net.Dial("tcp", srv.Addr().String())
				if err != nil {
					t.Fatal(err)
				}
				t.Cleanup(func() { raw.Close() })
				var wire net.Conn = raw
				if c.dribbled {
					wire = byteByByteConn{raw}
				}
				conn := mustHandshakeTLS(t, wire, &tls.Config{MaxVersion: version})
				p := &testClient{t: t, Conn: conn, tcp: raw.(*net.TCPConn)}
				if err := auth.Login(conn, nil); err != nil {
					t.Fatal(err)
				}
				p.r = newReplyReader(conn)
				frames := 3
				if c.size > 1 && !c.dribbled {
					frames = 3000 // several full records, and frames across their bounds
				}
				var b []byte
				for i := range frames {
					b = codec.AppendAcquire(b, uint64(i), 0, 30, "key")
				}
				go func() {
					for len(b) > 0 {
						n := min(c.size, len(b))
						if _, err := conn.Write(b[:n]); err != nil {
							return
						}
						b = b[n:]
					}
				}()
				for i := range frames {
					op := codec.OpTimeout
					if i == 0 {
						op = codec.OpGranted
					}
					if r := p.wantReply(op); r.Owner != uint64(i) {
						t.Fatalf("reply %d is for owner %d", i, r.Owner)
					}
				}
			})
		}
	}
}

// §1.6: a partial TLS record has the same deadline as a partial frame. It starts at the first byte, further bytes do
// not extend it, and it is cleared when the record is complete.
func TestTLSProgress(t *testing.T) {
	srv := startTLSServer(t)
	l := srv.loops[0]
	f := dialRawTLSClient(t, srv)
	session := func() *session { return l.slots[0].session }
	timer := func() bool { return runOnLoop(l, func() bool { return session().timer != 0 }) }
	at := func(n int) func() bool {
		return func() bool { return runOnLoop(l, func() bool { return session().pendingInput.Buffered() == n }) }
	}
	awaitTrue(t, "the session is there", func() bool { return runOnLoop(l, func() bool { return len(l.slots) == 1 }) })
	if timer() {
		t.Fatal("an idle session has a deadline")
	}
	r := f.sealKeyUpdate()
	f.send(r[:1])
	awaitTrue(t, "the deadline is set", timer)
	first := runOnLoop(l, l.deadlines.Next)
	f.send(r[1:9])
	awaitTrue(t, "more has come", at(9))
	if again := runOnLoop(l, l.deadlines.Next); again != first {
		t.Error("the deadline was put off")
	}
	f.send(r[9:])
	awaitTrue(t, "the deadline is gone", func() bool { return !timer() })
	f.send(f.sealRecord(recordData, "A"))
	awaitTrue(t, "a frame has begun", timer)
	runOnLoop(l, func() bool { l.setDeadline(session(), l.now); return true })
	if got, err := io.ReadAll(f.conn); string(got) != "Ebad_request\n" || err != nil {
		t.Fatalf("got %q, %v", got, err)
	}
	f.tcp.Close()
	awaitSessionEndedBy(t, srv, EndBadRequest)
}

// A record that breaks the rules of TLS ends its connection with an alert, and no other.
func TestTLSBroken(t *testing.T) {
	forged := func(f *rawTLSClient) []byte {
		r := f.sealRecord(recordData, "\n")
		r[len(r)-1] ^= 1
		return r
	}
	for name, c := range map[string]struct {
		bytes func(*rawTLSClient) []byte
		alert string
	}{
		"forged":             {forged, "bad record MAC"},
		"too long":           {func(*rawTLSClient) []byte { return []byte{recordData, 3, 3, 0xff, 0xff} }, "record overflow"},
		"not TLS any more":   {func(*rawTLSClient) []byte { return []byte("GET / HTTP/1.1\r\n") }, "protocol version"},
		"unexpected message": {func(f *rawTLSClient) []byte { return f.sealRecord(recordHandshake, "\x01\x00\x00\x01\x00") }, ""},
		"the client's alert": {func(f *rawTLSClient) []byte { return f.sealRecord(recordAlert, "\x02\x50") }, ""},
		"empty records": {func(f *rawTLSClient) (b []byte) {
			for range 20 {
				b = append(b, f.sealRecord(recordData, "")...)
			}
			return b
		}, "unexpected message"},
		"new keys and nothing else": {func(f *rawTLSClient) (b []byte) {
			for range 20 {
				b = append(b, f.sealKeyUpdate()...)
			}
			return b
		}, "unexpected message"},
		"a message without end": {func(f *rawTLSClient) []byte {
			b := f.sealRecord(recordHandshake, "\x18\x00\xff\xff")
			for range 5 {
				b = append(b, f.sealRecord(recordHandshake, strings.Repeat("x", 1000))...)
			}
			return b
		}, ""},
	} {
		t.Run(name, func(t *testing.T) {
			srv := startTLSServer(t)
			f := dialRawTLSClient(t, srv)
			// Requests before it are answered first.
			f.send(f.sealRecord(recordData, string(codec.AppendRelease(nil, 1, "k"))))
			if _, err := io.ReadFull(f.conn, make([]byte, 11)); err != nil {
				t.Fatal(err)
			}
			f.send(c.bytes(f))
			_, err := io.ReadAll(f.conn)
			if err == nil || !strings.Contains(err.Error(), c.alert) || c.alert == "" && name != "unexpected message" && !errors.Is(err, errNoCloseNotify) {
				t.Errorf("the client reads %v, want %q", err, c.alert)
			}
			f.tcp.Close()
			awaitSessionEndedBy(t, srv, EndTLS)
		})
	}
}

// A client requests key updates and reads nothing. The server buffers a bounded amount for it, and then disconnects it.
func TestTLSRekeysUnread(t *testing.T) {
	srv := startTLSServer(t)
	l := srv.loops[0]
	f := dialRawTLSClient(t, srv)
	f.send(f.sealRecord(recordData, string(codec.AppendAcquire(nil, 1, 0, 250, longKey))))
	awaitTrue(t, "it is granted", func() bool { return srv.budgets.Keys.Used() == 1 })
	go func() {
		for {
			var b []byte
			for range 100 {
				b = append(append(b, f.sealKeyUpdate()...), f.sealRecord(recordData, "\n")...)
			}
			if _, err := f.tcp.Write(b); err != nil {
				return
			}
		}
	}()
	paused := func() bool {
		s := l.slots[0].session
		return s != nil && s.inputWait == untilNotFull
	}
	awaitTrue(t, "the server reads no more", func() bool { return runOnLoop(l, paused) })
	if n := runOnLoop(l, func() int { return l.slots[0].session.tls.Buffered() }); n > 2*maxRetainedOutput {
		t.Errorf("%d bytes wait for a client that does not read", n)
	}
	advancePastReadTimeout(srv)
	awaitSessionEndedBy(t, srv, EndSlowReader)
}

// A TLS key update in the middle of a frame does not disturb the request.
func TestTLSRekey(t *testing.T) {
	srv := startTLSServer(t)
	f := dialRawTLSClient(t, srv)
	frame := string(codec.AppendRelease(nil, 1, "k"))
	for i := range 200 { // the total exceeds the limit on consecutive bytes without data
		b := f.sealRecord(recordData, frame[:5])
		b = append(b, f.sealKeyUpdate()...)
		b = append(b, f.sealRecord(recordData, frame[5:])...)
		f.send(b)
		got := make([]byte, len(frame))
		if _, err := io.ReadFull(f.conn, got); err != nil || got[0] != 'N' {
			t.Fatalf("round %d: %q, %v", i, got, err)
		}
	}
}

// A corrupt record gets its alert even while another loop has a request of that client. The answer is dropped.
func TestCorruptTLSRecordGetsItsAlertWithARequestInFlight(t *testing.T) {
	srv := startServer(t, func(c *Config) { c.TLS = newServerTLS(t) })
	f := dialRawTLSClient(t, srv) // on loop 0
	b := f.sealRecord(recordData, string(codec.AppendRelease(nil, 1, keysOnLoop(srv.loops[1], 1)[0])))
	bad := f.sealRecord(recordData, "\n")
	bad[len(bad)-1] ^= 1
	begun := srv.clock()
	f.send(append(b, bad...))
	if _, err := io.ReadAll(f.conn); err == nil || !strings.Contains(err.Error(), "bad record MAC") {
		t.Errorf("after %v: %v", srv.clock().Sub(begun), err)
	}
	f.tcp.Close()
}

// The memory of a record with more requests than are served at once is not kept.
func TestTLSKeepsNoLargeRecord(t *testing.T) {
	srv := startTLSServer(t)
	l, f := srv.loops[0], dialRawTLSClient(t, srv)
	b := bytes.Repeat(codec.AppendRelease(nil, 1, "k"), 2*maxDue)
	f.send(f.sealRecord(recordData, string(b)))
	if _, err := io.ReadFull(f.conn, b); err != nil { // each reply is as long as its request
		t.Fatal(err)
	}
	if kept := runOnLoop(l, func() int { return cap(l.slots[0].session.tls.plaintext) }); kept > codec.MaxFrame+1 {
		t.Errorf("%d bytes are kept", kept)
	}
}
