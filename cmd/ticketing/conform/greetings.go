package conform

import (
	"errors"
	"net"
	"os"
	"time"

	"ticketing.example/codec"
)

// greetingCases test the handshake: the server's first line, and authentication by secret.
var greetingCases = []Case{
	{
		Name: "no request is sent before the greeting",
		Rule: "client-rules.md §2.5",
		Why:  "The server may require a secret, or be no Ticketing server at all. Before the greeting a client may send newlines only.",
		Core: true,
		run: func(r *run) {
			s := r.server()
			early := make(chan []byte, 100)
			addr := r.listen(func(conn net.Conn) {
				_ = conn.SetReadDeadline(time.Now().Add(500 * time.Millisecond))
				var got []byte
				for buf := make([]byte, 256); ; {
					n, err := conn.Read(buf)
					got = append(got, buf[:n]...)
					if errors.Is(err, os.ErrDeadlineExceeded) {
						break
					}
					if err != nil {
						conn.Close()
						return
					}
				}
				early <- got
				_ = conn.SetReadDeadline(time.Time{})
				s.Accept(conn)
			})
			r.open(addr)
			r.acquire("k").want(granted)
			for _, c := range <-early {
				if c != '\n' {
					r.fail("the byte %q was sent before the greeting", c)
				}
			}
		},
	},
	{
		Name: "a server without a secret greets with none and any nonce",
		Rule: "protocol.md §8",
		Why:  "The nonce is the server's to choose.",
		Core: true,
		run: func(r *run) {
			for _, greeting := range []string{"none no_nonce\n", "none aZ09-_xy\n"} {
				s := r.server(bytewise)
				s.Greeting(greeting)
				r.open(s.addr)
				r.acquire("k").want(granted)
			}
		},
	},
	{
		Name: "a secret is proved by its digest",
		Rule: "protocol.md §8.2",
		Why:  "The digest is the only proof that servers accept.",
		Core: true,
		run: func(r *run) {
			for _, secret := range []string{"correct horse", "ключ", "0123456789abcdef0123456789abcdef0123456789abcdef0123456789abcdef0"} {
				s := r.server(bytewise)
				r.setServerSecret(s, secret)
				r.openWith(request{Addresses: []string{s.addr}, Secret: secret})
				c := r.lock("k", defaultParams)
				r.release(c).want(released)
			}
		},
	},
	{
		Name: "a wrong, missing or unneeded secret: certainly not executed",
		Rule: "protocol.md §8",
		Why:  "Only other settings help. The error must say so, and no lock can have been taken.",
		Core: true,
		run: func(r *run) {
			locked, open := r.server(), r.server()
			r.setServerSecret(locked, "right")
			for _, c := range []struct {
				s      *server
				secret string
			}{{locked, "wrong"}, {locked, ""}, {open, "unneeded"}} {
				r.openWith(request{Addresses: []string{c.s.addr}, Secret: c.secret})
				r.acquireFor("k", acquireParams{wait: 2, lease: 30}).want(notExecuted)
				r.wantNothingSent(c.s)
			}
		},
	},
	{
		Name: "a wrong secret is reported before the wait times out",
		Rule: "client-rules.md §4",
		Why:  "The program would wait for minutes for what only other settings change.",
		run: func(r *run) {
			s := r.server()
			r.setServerSecret(s, "right")
			r.openWith(request{Addresses: []string{s.addr}, Secret: "wrong"})
			r.acquireFor("k", acquireParams{wait: 250, lease: 30}).want(notExecuted)
		},
	},
	{
		Name: "a server of another protocol gets no request",
		Rule: "protocol.md §8",
		Why:  "An address with a wrong port leads anywhere. Bytes that are sent there are executed there.",
		Core: true,
		run: func(r *run) {
			for _, line := range []string{"220 mail.example ESMTP\r\n", "SHA-512 aZ09-_xy\n", "none short\n"} {
				s := r.server()
				s.Greeting(line)
				r.open(s.addr)
				r.acquireFor("k", acquireParams{wait: 1, lease: 30}).want(notExecuted)
				r.wantNothingSent(s)
			}
		},
	},
	{
		Name: "a connection closed while idle fails no call",
		Rule: "client-rules.md §2.5",
		Why:  "A server that restarts at night must not fail the first call of the morning.",
		run: func(r *run) {
			s := r.serve()
			for _, key := range []string{"a", "b", "c"} {
				r.acquire(key).want(granted)
				for _, c := range s.Conns() {
					c.Cut()
					<-c.Done()
				}
				time.Sleep(50 * time.Millisecond) // lets the EOF reach the client
			}
			if n := s.count(codec.OpAcquire, "b"); n != 1 {
				r.fail("the acquire of b arrived %d times", n)
			}
		},
	},
}
