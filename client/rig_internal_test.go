package client

import (
	"net"
	"sync/atomic"
	"testing"

	"ticketing.example/auth"
	"ticketing.example/codec"
)

// This file has the minimal server of the benchmark and the allocation test.

// startGrantAllServer runs a server that grants every acquire and confirms every release, and returns its address.
func startGrantAllServer(tb testing.TB) string {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		tb.Fatal(err)
	}
	tb.Cleanup(func() { l.Close() })
	var token atomic.Uint64
	go func() {
		for {
			conn, err := l.Accept()
			if err != nil {
				return
			}
			go serveGrantAll(conn, &token)
		}
	}()
	return l.Addr().String()
}

// serveGrantAll serves one connection, with one Write for each Read.
func serveGrantAll(conn net.Conn, token *atomic.Uint64) {
	defer conn.Close()
	buf, out := make([]byte, 64<<10), []byte(auth.OpenGreeting)
	_, _ = conn.Write(out)
	wire := codec.Wire{Dialect: codec.Standard}
	for w := 0; ; {
		n, err := conn.Read(buf[w:])
		if err != nil {
			return
		}
		w += n
		r := 0
		out = out[:0]
		for {
			var q codec.Command
			n, reason := wire.Parse(buf[r:w], &q, nil)
			if n == 0 || reason != codec.ReasonNone {
				break
			}
			r += n
			switch {
			case q.Verb == codec.VerbAcquire:
				out = codec.AppendGranted(out, token.Add(1), q.ID, q.Keys)
			case q.Verb == codec.VerbHello:
				out = wire.AppendResult(out, &codec.Result{Status: codec.StatusWelcome})
			case q.ID == codec.Hello2Token:
				out = wire.AppendResult(out, &codec.Result{Status: codec.StatusWelcome2})
			default:
				out = codec.AppendReleased(out, q.ID, q.Keys)
			}
		}
		w = copy(buf, buf[r:w])
		if _, err := conn.Write(out); err != nil {
			return
		}
	}
}
