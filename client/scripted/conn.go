package scripted

import (
	"bytes"
	"crypto/rand"
	"io"
	"net"
	"slices"
	"sync"
	"time"

	"ticketing.example/auth"
	"ticketing.example/codec"
)

// Conn is the server's side of one connection. Its reader goroutine parses the client's frames, and carries out
// one Order of the script for each. Its writer goroutine sends the replies.
type Conn struct {
	srv       *Server
	conn      net.Conn
	id        int
	script    []Order
	otherwise Order // applies once the script is used up
	secrets   *auth.Secrets
	greeting  []byte
	exact     bool // some order reads only part of a frame, so never read ahead

	in     []byte     // bytes read and not yet parsed; reader goroutine only
	parser codec.Wire // reader goroutine only
	name   string     // holder name in the last hello; reader goroutine only

	// mayAnswerGreeting means that the next frame may be the client's answer to the greeting. That is so only
	// without a secret, and only at first. Reader goroutine only.
	mayAnswerGreeting bool

	extended  bool                     // the server accepts the hellos, in which a client identifies itself
	noSlots   bool                     // see Server.NoSlots
	noJobs    bool                     // see Server.NoJobs
	noPermits bool                     // see Server.NoPermits
	client    [codec.ClientIDSize]byte // client id from the hello; guarded by table.mu

	user    string
	channel *channel // nil before the second hello; set under table.mu

	mu         sync.Mutex
	out        []output
	held       [][]byte      // replies delayed by the order Hold
	closing    bool          // no new replies are accepted; queued ones are still sent
	cut        bool          // queued replies are discarded too
	wake       chan struct{} // capacity 1: out, closing or cut has changed
	closingCh  chan struct{} // closed when closing is set
	readerDone chan struct{} // closed when the reader has exited
}

// output is a frame to send or, if sent is set, a marker for Flush: sent is closed when the writer reaches it.
type output struct {
	frame []byte
	sent  chan struct{}
}

// ID returns the connection's number at its server, from 1.
func (c *Conn) ID() int { return c.id }

// Send queues bytes for the client. They need not be a valid frame.
func (c *Conn) Send(frame []byte) {
	c.mu.Lock()
	if !c.closing {
		c.out = append(c.out, output{frame: slices.Clone(frame)})
	}
	c.mu.Unlock()
	c.signal()
}

// Flush waits until every reply so far has gone out. It does not wait on a
// connection that is ending or cut.
func (c *Conn) Flush() {
	sent := make(chan struct{})
	c.mu.Lock()
	c.out = append(c.out, output{sent: sent})
	c.mu.Unlock()
	c.signal()
	select {
	case <-sent:
	case <-c.closingCh:
	}
}

// End closes the connection once what is queued has gone out.
func (c *Conn) End() {
	c.mu.Lock()
	c.endLocked()
	c.mu.Unlock()
	c.signal()
}

// Cut closes the connection at once.
func (c *Conn) Cut() {
	c.mu.Lock()
	c.cut = true
	c.conn.Close() // before endLocked, which would let a stalled order return and read on
	c.endLocked()
	c.mu.Unlock()
	c.signal()
}

func (c *Conn) endLocked() {
	if !c.closing {
		c.closing = true
		close(c.closingCh)
	}
}

func (c *Conn) isClosing() bool {
	select {
	case <-c.closingCh:
		return true
	default:
		return false
	}
}

// Ended reports whether the connection is over, which means that its reader has exited.
func (c *Conn) Ended() bool {
	select {
	case <-c.readerDone:
		return true
	default:
		return false
	}
}

// Done is closed when Ended becomes true.
func (c *Conn) Done() <-chan struct{} { return c.readerDone }

func (c *Conn) signal() {
	select {
	case c.wake <- struct{}{}:
	default:
	}
}

// write is the writer goroutine. It is separate so that a client that does not read never blocks the reader.
func (c *Conn) write() {
	for {
		c.mu.Lock()
		var next output
		some := len(c.out) > 0 && !c.cut
		if some {
			next, c.out = c.out[0], c.out[1:]
		}
		over := !some && c.closing
		c.mu.Unlock()
		switch {
		case over:
			c.hangUp()
			return
		case !some:
			<-c.wake
		case next.sent != nil:
			close(next.sent)
		default:
			if _, err := c.conn.Write(next.frame); err != nil {
				c.Cut()
			}
		}
	}
}

// hangUp half-closes first, so that the client can still read what was sent (protocol §6).
func (c *Conn) hangUp() {
	if half, ok := c.conn.(interface{ CloseWrite() error }); ok && half.CloseWrite() == nil {
		timer := time.AfterFunc(time.Minute, func() { c.conn.Close() })
		defer timer.Stop()
		<-c.readerDone // the reader discards input until the client closes
	}
	c.conn.Close()
}

// read is the reader goroutine.
func (c *Conn) read() {
	defer func() {
		c.srv.table.leave(c)
		close(c.readerDone)
		c.End()
	}()
	if !c.shakeHands() {
		c.discard()
		return
	}
	c.mayAnswerGreeting = c.secrets == nil
	// If the client answers the greeting, its first acquire decides the dialect, the format of acquire frames.
	c.parser.Dialect = codec.Undecided
	if c.mayAnswerGreeting {
		c.parser.Dialect = codec.Standard
	}
	for {
		o := c.otherwise
		if len(c.script) > 0 {
			o = c.script[0]
		}
		f, ok := c.nextRequest(o)
		if !ok {
			return
		}
		if len(c.script) > 0 {
			c.script = c.script[1:]
		}
		c.srv.record(f)
		o.act(c, f, c.Send)
	}
}

// nextRequest returns the frame for the order o, and serves all that comes before it and takes no order. It returns
// false once the input is over, which includes that o has acted inside its frame.
func (c *Conn) nextRequest(o Order) (Frame, bool) {
	for !c.isClosing() {
		// An order with read >= 0 acts after that many bytes of a frame, and all later input is discarded. Unless
		// read is 0, hellos are served first.
		actsInsideFrame := o.read == 0 || o.read > 0 && !c.atHello()
		if actsInsideFrame {
			if c.readMore(max(0, o.read-len(c.in))) {
				o.act(c, Frame{Conn: c.id}, c.Send)
			}
			break
		}
		var r codec.Command
		c.parser.Extends = c.srv.table.maxHoldSeconds() > 0
		n, reason := c.parser.Parse(c.in, &r, nil)
		if reason != codec.ReasonNone {
			c.Send(codec.AppendError(nil, reason))
			c.End()
			break
		}
		if n == 0 {
			if !c.readMore(1) {
				return Frame{}, false
			}
			continue
		}
		f, takesOrder := c.consume(&r, n)
		if takesOrder {
			return f, true
		}
	}
	c.discard() // after its last reply a server ignores what comes (protocol §6)
	return Frame{}, false
}

// consume removes the frame r, of n bytes, from the input. It serves a hello itself, and skips an empty frame or an
// answer to the greeting. Any other frame takes an order, and is returned.
func (c *Conn) consume(r *codec.Command, n int) (f Frame, takesOrder bool) {
	op := codec.Op(c.in[0])
	switch {
	case r.Verb == codec.VerbHello:
		c.hello(r.Keys)
	case r.ID == codec.Hello2Token && op == codec.OpRelease:
		c.hello2(r.Keys)
		c.in = c.in[n:]
		return Frame{}, false
	case c.mayAnswerGreeting && auth.HasOpenResponse(c.in):
		c.parser.Dialect = codec.Undecided
	case r.WantsSlot && c.noSlots, needsJobs(r) && c.noJobs, r.Permits != 0 && c.noPermits:
		c.Cut()
	case r.Verb != codec.VerbNone:
		f, takesOrder = c.frame(op, r), true
	}
	c.in = c.in[n:]
	c.mayAnswerGreeting = false
	return f, takesOrder
}

func needsJobs(r *codec.Command) bool { return r.IsJob || r.Verb == codec.VerbRelease && r.Keep }

func (c *Conn) frame(op codec.Op, r *codec.Command) Frame {
	f := Frame{Conn: c.id, At: time.Now(), Op: op, ID: r.ID, Key: codec.JoinPermits(string(r.Keys), r.Permits), Keep: r.Keep, Name: c.name}
	if r.Permits != 0 {
		f.Permits = r.Permits.Count()
	}
	waitSeconds := (r.WaitMillis + 999) / 1000
	switch r.Verb {
	case codec.VerbAcquire:
		f.Op = codec.OpAcquire
		f.Wait = uint8(min(waitSeconds, codec.MaxWait))
		f.Lease = uint8(r.Seconds)
	case codec.VerbExtend:
		f.Op, f.Seconds = codec.OpExtend, r.Seconds
	case codec.VerbRelease:
		f.Op = codec.OpRelease
	}
	if f.Op != op { // an acquire or extend in its extended form
		f.LongWait, f.Limit = waitSeconds, r.Limit
	}
	if c.channel != nil {
		f.ExactWait = time.Duration(r.WaitMillis) * time.Millisecond
		f.Waited = time.Duration(r.WaitedMillis) * time.Millisecond
		f.MixLimits = r.MixLimits
		f.Slot = r.WantsSlot
		f.Job, f.Again = r.IsJob, r.IsAgain
		f.Renew = r.Renew
		f.Channel = c.channel.number
	}
	return f
}

// atHello reports whether the next frame is a hello, and reads no more of it than necessary.
func (c *Conn) atHello() bool {
	for i, b := range []byte{byte(codec.OpRelease), byte(codec.HelloToken >> 56)} {
		hasByte := len(c.in) > i || c.readMore(1)
		if !hasByte {
			return false
		}
		if c.in[i] != b {
			return false
		}
	}
	return true
}

func (c *Conn) hello(text []byte) {
	if !c.extended {
		c.parser.Protocol = codec.Protocol1
		c.Send(codec.AppendNotHeld(nil, codec.HelloToken, text))
		return
	}
	c.srv.table.mu.Lock()
	c.client, c.name, _ = codec.ParseHello(text)
	c.srv.table.mu.Unlock()
	welcome := answer(codec.StatusWelcome, Frame{ID: c.srv.table.maxHoldSeconds()})
	revisionAt := bytes.LastIndexByte(welcome, '+')
	if c.noSlots {
		welcome = append(welcome[:revisionAt], '\n')
	} else if c.noJobs {
		welcome = append(welcome[:revisionAt], "+1\n"...)
	} else if c.noPermits {
		welcome = append(welcome[:revisionAt], "+2\n"...)
	}
	c.Send(welcome)
}

// readMore reads at least n further bytes, and exactly n when an order reads part
// of a frame. It reports false at the end of the stream.
func (c *Conn) readMore(n int) bool {
	size := n
	if !c.exact {
		size = max(n, 4096)
	}
	buf := make([]byte, size)
	got, err := io.ReadAtLeast(c.conn, buf, n)
	c.in = append(bytes.Clone(c.in), buf[:got]...)
	return err == nil
}

func (c *Conn) discard() { _, _ = io.Copy(io.Discard, c.conn) }

// shakeHands sends the greeting, and authenticates the client if the server has secrets (protocol §8).
func (c *Conn) shakeHands() bool {
	h := auth.Handshake{}
	greeting := []byte(auth.OpenGreeting)
	if c.secrets != nil {
		h.Nonce, _ = auth.NewNonce(rand.Reader)
		greeting = auth.AppendGreeting(nil, h.Nonce)
	}
	if c.greeting != nil {
		greeting = c.greeting
	}
	c.Send(greeting)
	if c.secrets == nil {
		return true
	}
	for {
		n, result := h.Step(c.in, c.secrets)
		switch result {
		case auth.Accepted:
			c.in = c.in[n:]
			return true
		case auth.NeedMore:
			if !c.readMore(1) {
				return false
			}
		default:
			reason := codec.ReasonAuthFailed
			if result == auth.TooLong {
				reason = codec.ReasonLineTooLong
			}
			c.Send(codec.AppendError(nil, reason))
			c.End()
			return false
		}
	}
}
