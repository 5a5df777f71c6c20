package chaos

import (
	"context"
	"fmt"
	"net"
	"time"

	"ticketing.example/auth"
	"ticketing.example/codec"
)

// A sentinel is a raw connection to one node. Unlike the Go client it never fails over,
// so it sees exactly what a waiter is told when that node loses leadership.
type sentinel struct {
	conn net.Conn
	buf  []byte
}

// sentinelIP is the source address of sentinels. No fault affects it.
const sentinelIP = "127.0.3.3"

// noticeTimeout is how soon a waiter must be told that leadership has moved.
const noticeTimeout = 2 * time.Second

// connect opens a connection to a node.
func connect(ctx context.Context, n *node) (*sentinel, error) {
	conn, err := dialFrom(sentinelIP)(ctx, "tcp", n.ClientAddr())
	if err != nil {
		return nil, err
	}
	conn.SetDeadline(time.Now().Add(noticeTimeout))
	if err := auth.Login(conn, nil); err != nil {
		conn.Close()
		return nil, err
	}
	return &sentinel{conn: conn}, nil
}

// acquireAt sends one acquire without a wait to the given node, and returns the reply.
func acquireAt(ctx context.Context, at *node, key string) (codec.Reply, error) {
	s, err := connect(ctx, at)
	if err != nil {
		return codec.Reply{}, err
	}
	defer s.conn.Close()
	s.conn.Write(codec.AppendAcquire(nil, 1, 0, 3, []byte(key)))
	return s.read()
}

// newSentinel acquires key at node n, and then queues a second acquire behind that hold.
func newSentinel(ctx context.Context, n *node, key string) (*sentinel, error) {
	s, err := connect(ctx, n)
	if err != nil {
		return nil, err
	}
	conn := s.conn
	conn.Write(codec.AppendAcquire(nil, 1, 0, 250, []byte(key)))
	if r, err := s.read(); err != nil || r.Op != 'A' { // A: granted
		conn.Close()
		return nil, fmt.Errorf("a sentinel was not granted its key: %q %w", string(rune(r.Op))+string(r.Text), err)
	}
	if _, err := conn.Write(codec.AppendAcquire(nil, 2, 255, 3, []byte(key))); err != nil {
		conn.Close()
		return nil, err
	}
	return s, nil
}

// awaitReply returns the next reply's frame letter and text, and how long it took. It fails
// if no reply comes within most, and always closes the connection.
func (s *sentinel) awaitReply(most time.Duration) (what string, took time.Duration, err error) {
	defer s.conn.Close()
	from := time.Now()
	s.conn.SetDeadline(from.Add(most))
	r, err := s.read()
	return string(rune(r.Op)) + string(r.Text), time.Since(from), err
}

// read returns the next reply.
func (s *sentinel) read() (r codec.Reply, err error) {
	part := make([]byte, 256)
	for {
		n, err := codec.ParseExtendedReply(s.buf, &r)
		if n > 0 || err != nil {
			r.Text = append([]byte(nil), r.Text...)
			s.buf = s.buf[n:]
			return r, err
		}
		if n, err = s.conn.Read(part); err != nil {
			return r, err
		}
		s.buf = append(s.buf, part[:n]...)
	}
}
