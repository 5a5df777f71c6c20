package loop

import (
	"bytes"
	"context"
	"crypto/tls"
	"io"
	"log/slog"
	"net"
	"strings"
	"testing"
	"time"

	"ticketing.example/auth"
	"ticketing.example/codec"
	"ticketing.example/internal/test/servertest"
	"ticketing.example/loop/tlsrecord"
)

// dialRaw connects and sends nothing.
func dialRaw(t testing.TB, srv *Server) *net.TCPConn {
	t.Helper()
	c, err := net.Dial("tcp", srv.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { c.Close() })
	_ = c.SetDeadline(time.Now().Add(replyTimeout))
	return c.(*net.TCPConn)
}

// endedBy returns how many connections ended for this reason during their TLS handshake.
func (hs *handshakes) endedBy(reason EndReason) uint64 { return hs.snapshot().Ended[reason] }

// Clients that send nothing, or stop in the middle, hold no other client up: they take
// no slot for a handshake that computes.
func TestSilentHandshakes(t *testing.T) {
	servertest.Conclusive(t, func() bool { return wantServedBesideStalledHandshakes(t) })
}

// wantServedBesideStalledHandshakes stalls 300 handshakes, and checks that other clients connect and get replies. The
// run is inconclusive if it outlasts the handshake timeout.
func wantServedBesideStalledHandshakes(t *testing.T) (conclusive bool) {
	const silent = 300
	srv := startTLSServer(t)
	served := dial(t, srv)
	hs := srv.handshakes
	var hello bytes.Buffer
	_ = tls.Client(helloRecorder{w: &hello}, &tls.Config{InsecureSkipVerify: true}).Handshake()
	begun := time.Now()
	late := func() bool { return time.Since(begun) >= auth.Timeout } // the machine stalled, so the server times them out
	var all []*net.TCPConn
	for i := range silent {
		c := dialRaw(t, srv)
		all = append(all, c)
		switch i % 4 {
		case 1: // the client stalls inside the header
			_, _ = c.Write(hello.Bytes()[:3])
		case 2: // the client stalls inside the message
			_, _ = c.Write(hello.Bytes()[:hello.Len()-1])
		case 3: // the client does not answer the server
			_, _ = c.Write(hello.Bytes())
		}
	}
	awaitTrue(t, "the handshakes are in progress", func() bool { return hs.snapshot().Handshakes == silent || late() })
	for i := range 5 {
		p := dial(t, srv)
		for _, q := range []*testClient{p, served} {
			q.sendAcquire(uint64(i), 0, 30, "k")
			q.mustReadReply()
		}
	}
	if s := hs.snapshot(); (s.Handshakes != silent || s.Full != 6) && !late() {
		t.Errorf("%d handshakes are in progress and %d made, want %d and 6", s.Handshakes, s.Full, silent)
	}
	for _, c := range all {
		c.Close()
	}
	awaitTrue(t, "they are gone", func() bool { return srv.live.Load() == 6 })
	if n := hs.endedBy(EndClient) + hs.endedBy(EndReset); n != silent && !late() {
		t.Errorf("%d are counted as gone, want %d", n, silent)
	}
	return !late()
}

// helloRecorder is a connection that copies a TLS client's hello to w, and never answers.
type helloRecorder struct {
	net.Conn
	w io.Writer
}

func (r helloRecorder) Write(b []byte) (int, error)    { return r.w.Write(b) }
func (helloRecorder) Read([]byte) (int, error)         { return 0, io.EOF }
func (helloRecorder) SetDeadline(time.Time) error      { return nil }
func (helloRecorder) SetWriteDeadline(time.Time) error { return nil }

// A handshake counts for MAX_CONNECTIONS (§7), and releases its permit.
func TestHandshakesCount(t *testing.T) {
	srv := startServer(t, func(c *Config) {
		c.MaxConnections, c.TLS, c.Logger = 2, newServerTLS(t), slog.New(slog.DiscardHandler)
	})
	a, b := dialRaw(t, srv), dialRaw(t, srv)
	awaitTrue(t, "both are there", func() bool { return srv.live.Load() == 2 })
	if _, err := dialRaw(t, srv).Read(make([]byte, 1)); err == nil {
		t.Error("a third is taken in")
	}
	a.Close()
	awaitTrue(t, "one has gone", func() bool { return srv.live.Load() == 1 })
	dial(t, srv)
	b.Close()
}

// §8.5: TLS and authentication together have 10 s from the accept. Then the server closes the connection and sends
// nothing. The test moves the deadline instead of waiting.
func TestHandshakeTimeout(t *testing.T) {
	secrets, err := auth.NewSecrets([]byte("s"))
	if err != nil {
		t.Fatal(err)
	}
	srv := startServer(t, func(c *Config) { c.Loops, c.TLS, c.Secrets = 1, newServerTLS(t), secrets })
	c := dialRaw(t, srv)
	hs := srv.handshakes
	awaitTrue(t, "it is in progress", func() bool { return hs.snapshot().Handshakes == 1 })
	hs.mu.Lock()
	for h := range hs.running {
		if d := h.deadline.Sub(srv.start) - time.Duration(srv.clock()); d > auth.Timeout || d < auth.Timeout/2 {
			t.Errorf("it has %v", d)
		}
		_ = h.socket.SetDeadline(time.Unix(1, 0))
	}
	hs.mu.Unlock()
	if b, err := io.ReadAll(c); len(b) > 0 || err != nil {
		t.Errorf("got %q, %v; want the end", b, err)
	}
	awaitTrue(t, "it is counted", func() bool { return hs.endedBy(EndHandshakeTimeout) == 1 })

	p := dial(t, srv)
	l := srv.loops[0]
	p.mustReadNonce()
	runOnLoop(l, func() bool {
		s := l.slots[0].session
		if left := s.accepted.Add(auth.Timeout).Sub(l.now); left > auth.Timeout || s.timer == 0 {
			t.Errorf("%v are left for the line", left)
		}
		l.setDeadline(s, l.now)
		return true
	})
	if _, err := p.readReply(); err != errNoCloseNotify {
		t.Errorf("got %v, want the end with nothing sent", err)
	}

	c = dialRaw(t, srv) // authentication gets only what TLS has left of the 10 s
	awaitTrue(t, "it is in progress", func() bool { return hs.snapshot().Handshakes == 1 })
	srv.clockOffset.Add(int64(auth.Timeout - time.Second))
	mustHandshakeTLS(t, c, &tls.Config{})
	awaitTrue(t, "a loop has it", func() bool { return srv.totalSessions() == 2 })
	advanceClock(srv, time.Second)
	awaitLoopsIdle(srv)
	if n := runOnLoop(l, func() uint64 { return l.ended[EndHandshakeTimeout] }); n != 2 {
		t.Errorf("%d sessions had no line in time, want 2", n)
	}
}

// A client without TLS gets an alert and a clean end, whatever it has sent.
func TestPlaintextOnTLSPort(t *testing.T) {
	var log bytes.Buffer
	srv := startServer(t, func(c *Config) { c.TLS, c.Logger = newServerTLS(t), slog.New(slog.NewTextHandler(&log, nil)) })
	for i, first := range []string{"\n", "R", "GET / HTTP/1.1\r\n\r\n", strings.Repeat("A", 40000)} {
		c := dialRaw(t, srv)
		if _, err := io.WriteString(c, first); err != nil {
			t.Fatal(err)
		}
		if b, err := io.ReadAll(c); !bytes.Equal(b, alertNotTLS) || err != nil {
			t.Errorf("%.10q: got %q, %v", first, b, err)
		}
		c.Close()
		awaitTrue(t, "it is counted", func() bool { return srv.handshakes.endedBy(EndPlaintext) == uint64(i+1) && srv.live.Load() == 0 })
	}
	if said := log.String(); !strings.Contains(said, "the client does not speak TLS") || !strings.Contains(said, "client=127.0.0.1:") || strings.Count(said, "\n") > 2 {
		t.Errorf("logged %q", said)
	}
}

// A client with TLS on a plaintext port is refused at once, and the log says why.
func TestTLSOnPlaintextPort(t *testing.T) {
	secrets, err := auth.NewSecrets([]byte("s"))
	if err != nil {
		t.Fatal(err)
	}
	for want, with := range map[string]*auth.Secrets{"Ebad_op\n": nil, "Eauth_failed\n": secrets} {
		var log bytes.Buffer
		srv := startServer(t, func(c *Config) { c.Secrets, c.Logger = with, slog.New(slog.NewTextHandler(&log, nil)) })
		c := dialRaw(t, srv)
		_, _ = c.Write([]byte{tlsrecord.Handshake, 3, 1}) // shorter than any line that is too long
		b, err := io.ReadAll(c)
		if !strings.HasSuffix(string(b), want) || err != nil {
			t.Errorf("got %q, %v; want %q", b, err, want)
		}
		c.Close()
		awaitTrue(t, "it is gone", func() bool { return srv.live.Load() == 0 })
		if said := log.String(); !strings.Contains(said, "the client speaks TLS") || !strings.Contains(said, "client=127.0.0.1:") {
			t.Errorf("logged %q", said)
		}
	}
}

// Sessions are resumed, in both versions, until the certificates change.
func TestResumption(t *testing.T) {
	srv := startTLSServer(t)
	for _, version := range []uint16{tls.VersionTLS12, tls.VersionTLS13} {
		cache := tls.NewLRUClientSessionCache(1)
		connect := func() bool {
			c := mustHandshakeTLS(t, dialRaw(t, srv), &tls.Config{ServerName: "x", ClientSessionCache: cache, MaxVersion: version})
			if err := auth.Login(c, nil); err != nil {
				t.Fatal(err)
			}
			p := &testClient{t: t, Conn: c, r: newReplyReader(c)}
			p.sendRelease(1, "k")
			p.wantReply(codec.OpNotHeld) // and the ticket of 1.3 with it
			return c.ConnectionState().DidResume
		}
		if connect() || !connect() {
			t.Errorf("%s: the second connection should resume the first, and only that", tls.VersionName(version))
		}
		if err := srv.SetTLS(newServerTLS(t)); err != nil {
			t.Fatal(err)
		}
		if connect() {
			t.Errorf("%s: a session of other certificates is resumed", tls.VersionName(version))
		}
	}
	if s := srv.Snapshot(t.Context(), 0).TLS; s.Full != 4 || s.Resumed != 2 {
		t.Errorf("%d full and %d resumed, want 4 and 2", s.Full, s.Resumed)
	}
}

// A client without a certificate of the right authority learns so, and its
// requests are not looked at; one with it is served.
func TestClientCertificates(t *testing.T) {
	localKey, others := newSelfSignedCert(t), newSelfSignedCert(t)
	srv := startServer(t, func(c *Config) {
		c.TLS = newServerTLS(t)
		c.TLS.ClientAuth, c.TLS.ClientCAs = tls.RequireAndVerifyClientCert, newCertPool(localKey)
	})
	for _, version := range []uint16{tls.VersionTLS12, tls.VersionTLS13} {
		for name, c := range map[string]struct {
			shown []tls.Certificate
			alert string
		}{"right": {[]tls.Certificate{localKey}, ""}, "none": {nil, "tls: "}, "wrong": {[]tls.Certificate{others}, "certificate"}} {
			conn := tls.Client(strictEOFConn{dialRaw(t, srv)}, &tls.Config{InsecureSkipVerify: true, MaxVersion: version, Certificates: c.shown})
			_, err := conn.Write(codec.AppendAcquire(nil, 1, 0, 1, name))
			if err == nil {
				_, err = conn.Read(make([]byte, 1))
			}
			if c.alert == "" {
				if err != nil {
					t.Errorf("%s, certificate %q: the request failed with %v, want a reply", tls.VersionName(version), name, err)
				}
				continue
			}
			if err == nil || !strings.Contains(err.Error(), c.alert) {
				t.Errorf("%s, certificate %q: the request's error is %v, want one that contains %q", tls.VersionName(version), name, err, c.alert)
			}
		}
	}
	if n := srv.Snapshot(t.Context(), 0).Loops; n[0].Shard.Granted+n[1].Shard.Granted > 2 {
		t.Error("a client was served that must not be")
	}
	if all, err := srv.Connections(t.Context()); err != nil || len(all) != 2 || all[0].Name != "test" {
		t.Errorf("operators see %+v, %v; want the name in the certificate", all, err)
	}
}

// A drain sends E not_active to sessions, and closes unfinished handshakes without waiting for them.
func TestDrainWithTLS(t *testing.T) {
	cfg := Defaults()
	cfg.Loops, cfg.DrainTimeout, cfg.TLS = 2, MaxDrainTimeout, newServerTLS(t)
	srv, err := New(cfg)
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(t.Context())
	done := make(chan error, 1)
	go func() { done <- srv.Serve(ctx) }()
	awaitTrue(t, "it serves", srv.Ready)
	p, silent := dial(t, srv), dialRaw(t, srv)
	awaitTrue(t, "both are there", func() bool { return srv.live.Load() == 2 && srv.handshakes.snapshot().Handshakes == 1 })
	cancel()
	p.wantErrorAndEOF("not_active")
	p.Close()
	if b, err := io.ReadAll(silent); len(b) > 0 || err != nil {
		t.Errorf("the silent one got %q, %v", b, err)
	}
	if err := <-done; err != nil {
		t.Error(err)
	}
	if n := srv.handshakes.endedBy(EndNotActive); n != 1 {
		t.Errorf("%d handshakes ended by the drain, want 1", n)
	}
}

// SetTLS refuses to enable or disable TLS, and a configuration without a certificate. The server refuses TLS 1.1.
func TestSetTLS(t *testing.T) {
	plain, secure := startServer(t, nil), startTLSServer(t)
	if plain.SetTLS(newServerTLS(t)) == nil || secure.SetTLS(nil) == nil || secure.SetTLS(&tls.Config{}) == nil {
		t.Error("it is allowed")
	}
	old := tls.Client(dialRaw(t, secure), &tls.Config{InsecureSkipVerify: true, MinVersion: tls.VersionTLS10, MaxVersion: tls.VersionTLS11})
	if err := old.Handshake(); err == nil {
		t.Error("TLS 1.1 is spoken")
	}
}

// §8.11: a TLS client at a port without TLS is told auth_failed, also when its hello is longer
// than any digest.
func TestLongHelloWithoutTLS(t *testing.T) {
	secrets, err := auth.NewSecrets([]byte("s"))
	if err != nil {
		t.Fatal(err)
	}
	c := dialRaw(t, startServer(t, func(c *Config) { c.Secrets = secrets }))
	_, _ = c.Write(append([]byte{tlsrecord.Handshake, 3, 1}, make([]byte, 500)...))
	got, _ := io.ReadAll(c)
	if want := "Eauth_failed\n"; !strings.HasSuffix(string(got), want) {
		t.Errorf("the server sent %q, want it to end with %q", got, want)
	}
}
