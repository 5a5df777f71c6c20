package conform

import (
	"bytes"
	"encoding/binary"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"ticketing.example/codec"
)

// relay simulates the network in front of a scripted server: it delays or drops connections. It also imitates
// a user's max_connections: when full, it admits only a connection that replaces an earlier one. The client's second
// hello frame says so by naming the same channel, a number that a reconnect keeps (protocol-extensions.md E12.4).
type relay struct {
	mu      sync.Mutex
	conns   []*relayedConn
	full    bool // max_connections is reached
	down    bool
	frozen  bool // new connections are dropped too
	toClose int  // how many new connections to close at once

	paused atomic.Bool // replies wait while set
}

// relayedConn is the server's side of one connection.
type relayedConn struct {
	net.Conn
	relay *relay

	hellos   []byte // the input up to the second hello; used only by Read
	admitted bool   // used only by Read
	channel  string // empty before admission and after eviction; guarded by relay.mu

	dropped        atomic.Bool  // nothing passes in either direction, not even a close
	refused        atomic.Bool  // the connection closes after the reply to its first hello
	stallUntil     atomic.Int64 // replies wait until this Unix time in nanoseconds
	longestSilence atomic.Int64 // the longest time.Duration that a Read has waited
	closed         chan struct{}
	closeOnce      sync.Once
}

// serveRelayed starts a server behind a relay, and opens a client for it.
func (r *run) serveRelayed() (*server, *relay) {
	n := &relay{}
	r.closers = append(r.closers, n.shutDown)
	s := r.server(n.wrap)
	r.openLevel2("", s.addr)
	return s, n
}

func (n *relay) wrap(conn net.Conn) net.Conn {
	n.mu.Lock()
	defer n.mu.Unlock()
	c := &relayedConn{Conn: conn, relay: n, closed: make(chan struct{})}
	n.conns = append(n.conns, c)
	c.dropped.Store(n.frozen)
	if n.down || n.toClose > 0 {
		n.toClose = max(0, n.toClose-1)
		conn.Close()
	}
	return c
}

// openConns returns the connections that the server has not closed.
func (n *relay) openConns() []*relayedConn {
	n.mu.Lock()
	defer n.mu.Unlock()
	return slices.DeleteFunc(slices.Clone(n.conns), func(c *relayedConn) bool {
		select {
		case <-c.closed:
			return true
		default:
			return false
		}
	})
}

// drop silently discards all traffic on the open connections, like a NAT that has forgotten them.
func (n *relay) drop() {
	for _, c := range n.openConns() {
		c.dropped.Store(true)
	}
}

// freeze is drop, also for future connections. The kernel of a frozen server still accepts them.
func (n *relay) freeze() {
	n.mu.Lock()
	n.frozen = true
	n.mu.Unlock()
	n.drop()
}

// resetClient is drop, but the client sees its connections close.
func (n *relay) resetClient() {
	for _, c := range n.openConns() {
		c.dropped.Store(true)
		c.Conn.Close()
	}
}

// stall delays the replies on the open connections until d has passed.
func (n *relay) stall(d time.Duration) {
	for _, c := range n.openConns() {
		c.stallUntil.Store(time.Now().Add(d).UnixNano())
	}
}

// closeNext closes the next count connections before their greeting.
func (n *relay) closeNext(count int) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.toClose = count
}

// fill lowers max_connections to the connections that are open.
func (n *relay) fill() {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.full = true
}

// evict closes c and forgets its channel, as a full server does to admit the successor of a silent connection (E12.4).
func (n *relay) evict(c *relayedConn) {
	n.mu.Lock()
	c.channel = ""
	n.mu.Unlock()
	c.Close()
}

// shutDown closes all connections, also future ones.
func (n *relay) shutDown() {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.down = true
	n.paused.Store(false)
	for _, c := range n.conns {
		c.Conn.Close()
	}
}

// admit reports whether c may stay open, and if so records its channel.
func (n *relay) admit(c *relayedConn, channel string) bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.full && !slices.ContainsFunc(n.conns, func(other *relayedConn) bool { return other.channel == channel }) {
		return false
	}
	c.channel = channel
	return true
}

func (c *relayedConn) Read(p []byte) (int, error) {
	begun := time.Now()
	n, err := c.Conn.Read(p)
	c.longestSilence.Store(max(c.longestSilence.Load(), int64(time.Since(begun))))
	if c.dropped.Load() || c.refused.Load() {
		<-c.closed
		return 0, net.ErrClosed
	}
	if !c.admitted {
		return c.readHellos(p[:n]), err
	}
	return n, err
}

// readHellos returns how much of data the server may see. A refused connection shows only its first hello.
func (c *relayedConn) readHellos(data []byte) int {
	const channelDigits = 8 // the channel, in hex, follows Hello2Token
	known := len(c.hellos)
	c.hellos = append(c.hellos, data...)
	before, text, _ := bytes.Cut(c.hellos, binary.BigEndian.AppendUint64(nil, codec.Hello2Token))
	if len(text) < channelDigits {
		return len(data)
	}
	c.admitted = c.relay.admit(c, string(text[:channelDigits]))
	if c.admitted {
		return len(data)
	}
	c.refused.Store(true)
	visible := max(0, len(before)-1-known) // stops at the second hello's op byte, which precedes its token
	if visible == 0 {
		// The server has the first hello already, and may have answered it.
		time.AfterFunc(200*time.Millisecond, func() { c.Close() })
	}
	return visible
}

func (c *relayedConn) Write(p []byte) (int, error) {
	time.Sleep(time.Until(time.Unix(0, c.stallUntil.Load())))
	for c.relay.paused.Load() {
		time.Sleep(2 * time.Millisecond)
	}
	if c.dropped.Load() {
		return len(p), nil
	}
	if c.refused.Load() {
		defer c.Close()
	}
	return c.Conn.Write(p)
}

func (c *relayedConn) Close() error {
	c.closeOnce.Do(func() { close(c.closed) })
	if c.dropped.Load() {
		return c.SetReadDeadline(time.Now()) // unblocks Read without telling the client
	}
	return c.Conn.Close()
}
