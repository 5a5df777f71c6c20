package loop

import (
	"testing"

	"ticketing.example/codec"
)

// The second connection still waits for the first to close when the third arrives.
func TestNewConnectionClosesEveryPredecessor(t *testing.T) {
	srv := startServer(t, func(c *Config) { c.Loops = 3 })
	first, second, third := dialLevel2With(t, srv, "a", secondHello{channel: 0, generation: 1}), dialLevel1(t, srv, "a"), dialLevel1(t, srv, "a") // on loops 0, 1 and 2
	resume := stallLoop(t, srv.loops[0])
	for i, p := range []*testClient{second, third} {
		p.exchange(codec.AppendHello2(nil, 0, uint32(2+i)))
		l := srv.loops[1+i]
		awaitTrue(t, "the hello waits", func() bool {
			return runOnLoop(l, func() bool { return l.slots[0].session.inputWait == untilReplaced })
		})
	}
	resume()
	third.wantReply(codec.OpWelcome)
	for _, l := range srv.loops[:2] {
		if n := runOnLoop(l, func() int { return l.sessions }); n != 0 {
			t.Fatalf("the connection on loop %d is still open", l.idx)
		}
	}
	first.wantEOF()
}
