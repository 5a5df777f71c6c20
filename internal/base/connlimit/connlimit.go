// Package connlimit bounds the open connections of an HTTP server, and keeps accepting after a transient error
// ([Retrying]). The admin endpoint, the HTTP API and the peer port use it.
//
// A connection counts as idle until a handler calls Serving, and again after the response. At the limit, a new
// connection evicts the oldest idle connection of the remote host with the most idle connections. So
// keep-alive connections and unfinished requests cannot lock other clients out, and a host that opens many
// connections evicts its own.
package connlimit

import (
	"container/list"
	"context"
	"crypto/tls"
	"net"
	"net/http"
	"sync"
)

// Policy says how a Limiter treats connections whose request is being served.
type Policy uint8

// The policies.
const (
	KeepServing   Policy = iota // if none is idle, the new connection is closed
	EvictServing                // if none is idle, the oldest connection is closed
	IgnoreServing               // serving connections do not count: their handlers have their own limits
)

// Limiter tracks the connections of one server.
type Limiter struct {
	limit  int
	policy Policy

	mu         sync.Mutex
	open       map[net.Conn]*entry
	idleByHost map[string]*list.List // lists of *entry, oldest first; no list is empty
	numIdle    int                   // total entries in idleByHost
	seq        uint64                // source of entry.idleSeq
}

type entry struct {
	conn    net.Conn
	host    string
	idleSeq uint64        // Limiter.seq when the connection last became idle
	idle    *list.Element // element in idleByHost; nil while serving
}

// New returns a Limiter. The server must use its ConnState, and this package's ConnContext.
func New(limit int, policy Policy) *Limiter {
	return &Limiter{limit: limit, policy: policy, open: map[net.Conn]*entry{}, idleByHost: map[string]*list.List{}}
}

type connKey struct{}

// ConnContext is the hook for http.Server.ConnContext. It stores the connection for Conn.
func ConnContext(ctx context.Context, conn net.Conn) context.Context {
	return context.WithValue(ctx, connKey{}, beneathTLS(conn))
}

// Conn returns the connection of a request, beneath TLS; nil without ConnContext.
func Conn(r *http.Request) net.Conn {
	conn, _ := r.Context().Value(connKey{}).(net.Conn)
	return conn
}

// beneathTLS unwraps a TLS connection, whose Close sends an alert and so can block.
func beneathTLS(conn net.Conn) net.Conn {
	if encrypted, ok := conn.(*tls.Conn); ok {
		return encrypted.NetConn()
	}
	return conn
}

// ConnState is the hook for http.Server.ConnState. It enforces the limit.
func (l *Limiter) ConnState(conn net.Conn, state http.ConnState) {
	if state == http.StateActive { // still counts as idle: the rest of the request may never arrive
		return
	}
	if evicted := l.update(beneathTLS(conn), state); evicted != nil {
		evicted.Close()
	}
}

// Serving marks the connection of r as not idle until r is answered.
func (l *Limiter) Serving(r *http.Request) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if e := l.open[Conn(r)]; e != nil {
		l.endIdle(e)
	}
}

// Idle returns the number of idle connections. The tests of package admin wait for it.
func (l *Limiter) Idle() int {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.numIdle
}

// update records a state change, and returns the connection that the caller must close, if any. That is conn
// itself if the limit is reached and nothing can be evicted.
func (l *Limiter) update(conn net.Conn, state http.ConnState) (evicted net.Conn) {
	l.mu.Lock()
	defer l.mu.Unlock()
	e := l.open[conn]
	if e != nil {
		l.remove(e)
	}
	if state == http.StateNew {
		e = &entry{conn: conn}
		e.host, _, _ = net.SplitHostPort(conn.RemoteAddr().String())
	} else if state != http.StateIdle || e == nil { // closed, hijacked or evicted
		return nil
	}
	if l.isFull() {
		victim := l.victim()
		if victim == nil {
			return conn
		}
		l.remove(victim)
		evicted = victim.conn
	}
	if l.idleByHost[e.host] == nil {
		l.idleByHost[e.host] = list.New()
	}
	l.seq++
	l.numIdle++
	l.open[conn] = e
	e.idleSeq = l.seq
	e.idle = l.idleByHost[e.host].PushBack(e)
	return evicted
}

// isFull reports whether another idle connection would exceed the limit.
func (l *Limiter) isFull() bool {
	if l.numIdle >= l.limit {
		return true
	}
	return l.policy != IgnoreServing && len(l.open) >= l.limit
}

// victim returns the oldest idle connection of the host with the most idle ones. If none is idle, Policy decides.
func (l *Limiter) victim() (oldest *entry) {
	var best *list.List
	for _, idle := range l.idleByHost {
		if best == nil || hasBetterVictim(idle, best) {
			best = idle
		}
	}
	if best != nil {
		return oldestOf(best)
	}
	if l.policy == EvictServing {
		for _, e := range l.open {
			if oldest == nil || e.idleSeq < oldest.idleSeq {
				oldest = e
			}
		}
	}
	return oldest
}

// hasBetterVictim compares the idle connections of two hosts: a has more than b, or as many and an older one.
func hasBetterVictim(a, b *list.List) bool {
	if a.Len() != b.Len() {
		return a.Len() > b.Len()
	}
	return oldestOf(a).idleSeq < oldestOf(b).idleSeq
}

func oldestOf(idle *list.List) *entry { return idle.Front().Value.(*entry) }

func (l *Limiter) remove(e *entry) {
	l.endIdle(e)
	delete(l.open, e.conn)
}

func (l *Limiter) endIdle(e *entry) {
	if e.idle == nil {
		return
	}
	idle := l.idleByHost[e.host]
	idle.Remove(e.idle)
	if idle.Len() == 0 {
		delete(l.idleByHost, e.host)
	}
	e.idle = nil
	l.numIdle--
}
