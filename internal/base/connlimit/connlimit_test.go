package connlimit

import (
	"crypto/tls"
	"net"
	"net/http"
	"strings"
	"testing"
)

type fakeConn struct {
	net.Conn
	name   string // the name's first letter is the host
	closed *[]string
}

func (c *fakeConn) RemoteAddr() net.Addr { return &net.TCPAddr{IP: net.IPv4(10, 0, 0, c.name[0])} }
func (c *fakeConn) Close() error         { *c.closed = append(*c.closed, c.name); return nil }

// In a script, a connection is opened (+), sends half a request (~), is served (!), is answered (.) or closes (-).
func TestWhichConnectionMakesRoom(t *testing.T) {
	states := map[byte]http.ConnState{'+': http.StateNew, '~': http.StateActive, '.': http.StateIdle, '-': http.StateClosed}
	for _, c := range []struct {
		policy          Policy
		script, evicted string
	}{
		{KeepServing, "+a1 +a2 +a3 -a2 +a4", ""},
		{KeepServing, "+a1 +a2 +a3 !a1 ~a2 +a4 .a1 +a5", "a2 a3"},
		{KeepServing, "+a1 +b1 +b2 +b3 +b4 +b5", "b1 b2 b3"},
		{KeepServing, "+c1 +a1 +b1 +d1 +e1", "c1 a1"},
		{KeepServing, "+a1 +a2 +a3 +a4 !a1 .a1", "a1"},
		{KeepServing, "+a1 +a2 +a3 !a1 !a2 !a3 +a4", "a4"},
		{EvictServing, "+a1 +a2 +a3 !a2 !a1 !a3 +a4 +a5", "a1 a4"},
		{IgnoreServing, "+a1 !a1 +a2 +a3 +a4", ""},
		{IgnoreServing, "+a1 !a1 +a2 +a3 +a4 .a1 +a5", "a2 a3"},
	} {
		l, conns := New(3, c.policy), map[string]net.Conn{}
		var closed []string
		for step := range strings.FieldsSeq(c.script) {
			name := step[1:]
			if step[0] == '+' {
				conns[name] = tls.Server(&fakeConn{name: name, closed: &closed}, nil)
			}
			if step[0] == '!' {
				l.Serving(new(http.Request).WithContext(ConnContext(t.Context(), conns[name])))
			} else {
				l.ConnState(conns[name], states[step[0]])
			}
		}
		if got := strings.Join(closed, " "); got != c.evicted {
			t.Errorf("%s: evicted %q, want %q", c.script, got, c.evicted)
		}
		for _, conn := range conns {
			l.ConnState(conn, http.StateClosed)
		}
		if len(l.open)+len(l.idleByHost)+l.numIdle != 0 {
			t.Errorf("%s: closed connections are remembered", c.script)
		}
	}
}
