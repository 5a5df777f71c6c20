package loop

import (
	"testing"

	"ticketing.example/codec"
)

// The second connection still waits for the first to close when the third arrives.
func TestNewConnectionClosesEveryPredecessor(t *testing.T) {
	srv := startServer(t, func(c *Config) { c.Loops = 3 })
	first, second, third := dial2(t, srv, "a", 0, 1), dialAs(t, srv, "a"), dialAs(t, srv, "a") // on loops 0, 1 and 2
	goOn := stall(t, srv.loops[0])
	for i, p := range []*peer{second, third} {
		p.do(codec.AppendHello2(nil, 0, uint32(2+i)))
		l := srv.loops[1+i]
		eventually(t, "the hello waits", func() bool {
			return queryLoop(l, func() bool { return l.slots[0].session.pause == untilReplaced })
		})
	}
	goOn()
	third.want(codec.OpWelcome)
	for _, l := range srv.loops[:2] {
		if n := queryLoop(l, func() int { return l.sessions }); n != 0 {
			t.Fatalf("the connection on loop %d is still open", l.idx)
		}
	}
	first.wantEnd()
}
