package chaos

import (
	"bytes"
	"context"
	"net"
	"slices"
	"sync"
	"time"
)

// lines are the connections of the clients, each of which can be delayed.
type lines struct {
	mu  sync.Mutex
	all []*line
}

// A line holds back what a client sends, as a router can: it arrives even after the client has closed.
type line struct {
	net.Conn
	mu       sync.Mutex
	heldBack []func() // not nil while it is delayed
	closed   bool
}

func (ls *lines) dialFrom(ip string) func(ctx context.Context, network, addr string) (net.Conn, error) {
	return func(ctx context.Context, network, addr string) (net.Conn, error) {
		conn, err := dialFrom(ip)(ctx, network, addr)
		if err != nil {
			return nil, err
		}
		ls.mu.Lock()
		defer ls.mu.Unlock()
		ls.all = append(ls.all, &line{Conn: conn})
		return ls.all[len(ls.all)-1], nil
	}
}

// delay delays the chosen ones of the open connections, and returns their number.
func (ls *lines) delay(by time.Duration, chosen func() bool) (count int) {
	ls.mu.Lock()
	defer ls.mu.Unlock()
	ls.all = slices.DeleteFunc(ls.all, func(l *line) bool {
		l.mu.Lock()
		defer l.mu.Unlock()
		if !l.closed && l.heldBack == nil && chosen() {
			l.heldBack = []func(){}
			time.AfterFunc(by, l.deliver)
			count++
		}
		return l.closed
	})
	return count
}

func (l *line) deliver() {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, step := range l.heldBack {
		step()
	}
	l.heldBack = nil
}

// holdBack reports whether the line is delayed; then it does the step later.
func (l *line) holdBack(step func()) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.heldBack != nil {
		l.heldBack = append(l.heldBack, step)
	}
	return l.heldBack != nil
}

func (l *line) Write(b []byte) (int, error) {
	if kept := bytes.Clone(b); l.holdBack(func() { l.Conn.SetWriteDeadline(time.Time{}); l.Conn.Write(kept) }) {
		return len(b), nil
	}
	return l.Conn.Write(b)
}

func (l *line) CloseWrite() error {
	if tcp := l.Conn.(*net.TCPConn); !l.holdBack(func() { tcp.CloseWrite() }) {
		return tcp.CloseWrite()
	}
	return nil
}

func (l *line) Close() error {
	l.mu.Lock()
	l.closed = true
	l.mu.Unlock()
	if l.holdBack(func() { l.Conn.Close() }) {
		return l.Conn.SetReadDeadline(time.Now())
	}
	return l.Conn.Close()
}
