package servertest

import (
	"bufio"
	"io"
	"net"
	"strings"
	"testing"
	"time"

	"ticketing.example/auth"
	"ticketing.example/codec"
)

// Raw is a connection on which a test writes frames by hand. It stays open until the test finishes.
type Raw struct {
	net.Conn
	t  testing.TB
	in *bufio.Reader
}

// DialRaw connects, and leaves the greeting unread.
func DialRaw(t testing.TB, addr string) *Raw {
	t.Helper()
	conn, err := net.DialTimeout("tcp", addr, Timeout)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { conn.Close() })
	conn.SetDeadline(time.Now().Add(Timeout))
	return &Raw{conn, t, bufio.NewReader(conn)}
}

func (r *Raw) Read(p []byte) (int, error) { return r.in.Read(p) }

// Login reads the greeting, and answers it if there is a secret.
func (r *Raw) Login(secret string) *Raw {
	r.t.Helper()
	if err := auth.Login(r, []byte(secret)); err != nil {
		r.t.Fatal(err)
	}
	return r
}

// Acquire writes an acquire with a lease of 250 s. It ignores a write error, which the next read reveals.
func (r *Raw) Acquire(wait uint8, owner uint64, key string) {
	_, _ = r.Write(codec.AppendAcquire(nil, owner, wait, codec.MaxLease, key))
}

// Line reads a reply without binary fields. It skips the greeting of a server without a secret.
func (r *Raw) Line() string {
	r.t.Helper()
	text, err := r.in.ReadString('\n')
	if text == auth.OpenGreeting {
		text, err = r.in.ReadString('\n')
	}
	if err != nil {
		r.t.Fatalf("read %q, then %v", text, err)
	}
	return strings.TrimSuffix(text, "\n")
}

// Frame reads n bytes, or to the end of the stream.
func (r *Raw) Frame(n int) string {
	b := make([]byte, n)
	n, _ = io.ReadFull(r, b)
	return string(b[:n])
}

// Rest reads to the end of the stream.
func (r *Raw) Rest() string {
	all, _ := io.ReadAll(r)
	return string(all)
}
