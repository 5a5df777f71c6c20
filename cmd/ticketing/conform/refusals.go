package conform

import (
	"crypto/tls"
	"net"
	"strings"
	"sync/atomic"
	"time"
)

// refusalCases test a client whose connections are refused: it must name the cause, and stop dialing when idle.
var refusalCases = []Case{
	{
		Name: "a missing client certificate is reported before the wait times out",
		Rule: "client-rules.md §4",
		Why:  "Only other settings help. In TLS 1.3, the refusal arrives after the client has finished its handshake.",
		run: func(r *run) {
			a, ca := r.newCA()
			for _, version := range []uint16{tls.VersionTLS13, tls.VersionTLS12} {
				config := &tls.Config{Certificates: []tls.Certificate{a.serverCert}, ClientAuth: tls.RequireAnyClientCert, MaxVersion: version}
				s := r.server(func(conn net.Conn) net.Conn { return tls.Server(conn, config) })
				r.openIfJobsDeclared(request{Addresses: []string{s.addr}, CA: ca})
				r.acquireFor("k", acquireParams{wait: 250, lease: 30}).want(notExecuted)
				r.wantNothingSent(s)
			}
		},
	},
	{
		Name: "a wrong secret is named, although another address is down",
		Rule: "client-rules.md §4",
		Why:  "The other server may accept the secret, so the client tries on. But \"connection refused\" alone hides the cause.",
		run: func(r *run) {
			s := r.server()
			r.setServerSecret(s, "right")
			for _, addresses := range [][]string{{s.addr, unreachable}, {unreachable, s.addr}} {
				r.openIfJobsDeclared(request{Addresses: addresses, Secret: "wrong"})
				c := r.acquireFor("k", acquireParams{wait: 2, lease: 30})
				message := c.want(notExecuted).Message
				r.skipUnless(message != "", "message")
				if took := time.Since(c.startedAt); took < time.Second {
					r.fail("the client gave up after %v of a wait of 2 s", took)
				}
				if !strings.Contains(message, "secret") {
					r.failSlow("the error does not name the secret: %s", message) // a stalled client may not have been rejected yet
				}
			}
		},
	},
	{
		Name: "a client stops dialling after a release has failed and the lease has expired",
		Rule: "client-rules.md §4",
		Why:  "Every idle client would keep the remaining servers busy with connections that nobody needs.",
		run: func(r *run) {
			var down atomic.Bool // new connections are closed; open ones get no replies
			var lastDial atomic.Pointer[time.Time]
			s := r.server()
			accept := func(conn net.Conn) {
				lastDial.Store(new(time.Now()))
				if down.Load() {
					conn.Close()
				} else {
					s.Accept(muted{conn.(*net.TCPConn), &down})
				}
			}
			r.openIfJobsDeclared(request{Addresses: []string{r.listen(accept), r.listen(accept)}})
			c := r.lock("k", acquireParams{wait: 0, lease: 4}) // the client may reconnect until the lease expires (§7.6)
			down.Store(true)
			r.release(c).wantWithin(2*defaultTimeout, indeterminate, notGranted)
			lastDial.Store(new(time.Now()))
			r.until("the client has not dialled for 2 s", func() bool { return time.Since(*lastDial.Load()) > 2*time.Second })
		},
	},
}

// muted discards the server's writes once silent is set.
type muted struct {
	*net.TCPConn
	silent *atomic.Bool
}

func (m muted) Write(b []byte) (int, error) {
	if m.silent.Load() {
		return len(b), nil
	}
	return m.TCPConn.Write(b)
}
