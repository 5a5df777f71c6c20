//go:build linux && portable

package whole

import (
	"context"
	"net"
	"net/netip"
	"testing"
	"time"

	"ticketing.example/auth"
	"ticketing.example/codec"
)

// rawClient sends frames itself, so that no rule of a library hides when a reply leaves.
type rawClient struct {
	w *world
	net.Conn
	input []byte
}

// onRawClients runs a script on a single node whose pause covers 30 s.
func onRawClients(t *testing.T, f func(w *world, dial func() *rawClient)) {
	for seed := range uint64(4) { // it chooses the number of shards
		run(t, seed, singleNode, func(w *world) {
			dial := func() *rawClient {
				conn, err := w.net.Dial(context.Background(), "raw", netip.MustParseAddr("10.0.4.1"), w.members[0].addr(clientPort))
				must(err)
				must(auth.Login(conn, nil))
				return &rawClient{w: w, Conn: conn}
			}
			dial().take("cover")
			f(w, dial)
		})
	}
}

func (c *rawClient) send(frame []byte) {
	_, err := c.Write(frame)
	must(err)
}

// hello asks for the protocol extensions.
func (c *rawClient) hello() *rawClient {
	c.send(codec.AppendHello(nil, [codec.ClientIDSize]byte{1}, "raw"))
	c.await(codec.OpWelcome)
	return c
}

// queue sends an acquire with a long wait, and lets it arrive.
func (c *rawClient) queue(key string, leaseSeconds uint8) {
	c.send(codec.AppendAcquire(nil, 1, 200, leaseSeconds, key))
	time.Sleep(50 * ms)
}

// await returns the token of the next reply, which must have this op.
func (c *rawClient) await(op codec.Op) uint64 {
	must(c.SetReadDeadline(time.Now().Add(300 * sec)))
	for {
		var r codec.Reply2
		size, err := codec.ParseReply(c.input, &r.Reply)
		if err != nil {
			size, err = codec.ParseReply2(c.input, &r)
		}
		must(err)
		if size > 0 {
			c.input = c.input[size:]
			if r.Op != op {
				c.w.wrong("the reply is %c %q, want %c", r.Op, r.Text, op)
			}
			return r.Token
		}
		more := make([]byte, 4096)
		size, err = c.Read(more)
		if err != nil {
			c.w.wrong("reading the reply: %v, want %c", err, op)
			return 0
		}
		c.input = append(c.input, more[:size]...)
	}
}

// awaitAfter is await for a reply that must arrive that long after since, give or take the network's delay.
func (c *rawClient) awaitAfter(op codec.Op, since time.Time, want time.Duration) {
	c.await(op)
	if got := time.Since(since); (got - want).Abs() > 60*ms {
		c.w.wrong("%c has arrived after %v, want %v", op, got, want)
	}
}

func (c *rawClient) take(key string) (token uint64) {
	c.send(codec.AppendAcquire(nil, 1, 0, 30, key))
	return c.await(codec.OpGranted)
}

func (c *rawClient) store(key string) (token uint64) {
	token = c.take(key)
	c.send(codec.AppendExtend(nil, token, 600, key))
	c.await(codec.OpExtended)
	return token
}

// release does not wait for the reply. It returns the present time.
func (c *rawClient) release(key string, token uint64) time.Time {
	c.send(codec.AppendRelease(nil, token, key))
	return time.Now()
}
