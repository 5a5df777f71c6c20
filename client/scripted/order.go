package scripted

import (
	"slices"
	"time"

	"ticketing.example/codec"
)

// Order is one step of a script: what the server does with one request frame. The letters in the comments below
// are the op codes of the reply frames.
//
// CutBefore, CutInside and Stall stop inside a frame only as steps of their own. Within another order, such as Choose,
// After, Then, Hold, Flush or CutReply, their byte count is ignored, because the whole frame has been read.
type Order struct {
	read int // bytes of the frame to read before act; -1 means the whole frame
	act  func(c *Conn, f Frame, send func(reply []byte))
}

func whole(act func(*Conn, Frame, func([]byte))) Order { return Order{read: -1, act: act} }

// Func is a custom order. It runs on the connection's reader goroutine, so nothing is read meanwhile.
func Func(act func(c *Conn, f Frame)) Order {
	return whole(func(c *Conn, f Frame, _ func([]byte)) { act(c, f) })
}

// Choose carries out the order that choose returns for the frame. Each connection calls choose on its own goroutine.
func Choose(choose func(Frame) Order) Order {
	return whole(func(c *Conn, f Frame, send func([]byte)) { choose(f).act(c, f, send) })
}

// Honest treats the frame as a real server does. It ignores Frame.Waited and Frame.MixLimits, and doubts only the
// holder of [Server.HoldDeadJob].
func Honest() Order {
	return whole(func(c *Conn, f Frame, send func([]byte)) {
		switch f.Op {
		case codec.OpAcquire:
			c.srv.table.acquire(c, f, send)
		case codec.OpExtend:
			c.srv.table.extend(c, f, send)
		case codec.OpInspect:
			c.srv.table.inspect(c, f, send)
		case codec.OpCancel:
			c.srv.table.cancel(c, f, send)
		default:
			c.srv.table.release(f, send)
		}
	})
}

// Freed frees the hold that the frame names, as an operator would, and then answers honestly.
func Freed() Order {
	return whole(func(c *Conn, f Frame, send func([]byte)) {
		c.srv.table.release(f, func([]byte) {})
		Honest().act(c, f, send)
	})
}

// Grant grants an acquire with this token (A).
func Grant(token uint64) Order {
	return reply(func(f Frame) []byte { return codec.AppendGranted(nil, token, f.ID, f.Key) })
}

// Timeout answers that the wait has timed out (T).
func Timeout() Order {
	return reply(func(f Frame) []byte { return codec.AppendTimeout(nil, f.ID, f.Key) })
}

// Busy answers that a limit of the server is reached (B).
func Busy() Order {
	return reply(func(f Frame) []byte { return codec.AppendBusy(nil, f.ID, f.Key) })
}

// Unavailable answers as a server does after a crash, while it waits for forgotten leases
// to expire (U).
func Unavailable() Order {
	return reply(func(f Frame) []byte { return answer(codec.StatusUnavailable, f) })
}

func answer(status codec.Status, f Frame) []byte {
	encoder := codec.Wire{Protocol: codec.Protocol1Extended}
	return encoder.AppendResult(nil, &codec.Result{Status: status, ID: f.ID, Keys: []byte(f.Key)})
}

// Released confirms a release (R).
func Released() Order {
	return reply(func(f Frame) []byte { return codec.AppendReleased(nil, f.ID, f.Key) })
}

// NotHeld answers that the token does not hold the key (N).
func NotHeld() Order {
	return reply(func(f Frame) []byte { return codec.AppendNotHeld(nil, f.ID, f.Key) })
}

// Raw answers with these bytes, whatever they are.
func Raw(frame []byte) Order { return reply(func(Frame) []byte { return frame }) }

func reply(make func(Frame) []byte) Order {
	return whole(func(_ *Conn, f Frame, send func([]byte)) { send(make(f)) })
}

// Silent never answers, like a server whose disk is stuck: it still answers pings and later frames. See also Hang.
func Silent() Order { return whole(func(*Conn, Frame, func([]byte)) {}) }

// After carries out o when d has passed, unless the connection has ended. Later frames are not held up. A d
// longer than the frame's wait makes the answer late.
func After(d time.Duration, o Order) Order {
	return whole(func(c *Conn, f Frame, send func([]byte)) {
		c.srv.wg.Go(func() {
			timer := time.NewTimer(d)
			defer timer.Stop()
			select {
			case <-timer.C:
				if !c.isClosing() {
					o.act(c, f, send)
				}
			case <-c.closingCh:
			}
		})
	})
}

// Then carries out several orders for one frame, one after another.
func Then(orders ...Order) Order {
	return whole(func(c *Conn, f Frame, send func([]byte)) {
		for _, o := range orders {
			o.act(c, f, send)
		}
	})
}

// Unasked sends an unsolicited frame, and then carries out o.
func Unasked(frame []byte, o Order) Order { return Then(Raw(frame), o) }

// Moved redirects the client to addr (M), and closes (protocol §9).
func Moved(addr string) Order { return Then(Raw(codec.AppendMoved(nil, addr)), End()) }

// Leader announces the leader's address (L), and leaves the request unanswered (protocol §9). A node that has
// lost leadership then closes: Then(Leader(addr), End()).
func Leader(addr string) Order { return Raw(codec.AppendLeader(nil, addr)) }

// Error sends an error frame (E) with this reason, which need not be a valid one, and closes (protocol §6).
func Error(reason string) Order { return Then(Raw([]byte("E"+reason+"\n")), End()) }

// End closes the connection once every reply so far has gone out.
func End() Order { return whole(func(c *Conn, _ Frame, _ func([]byte)) { c.End() }) }

// CutBefore closes without reading a byte of the frame. Like CutInside and CutAfter, it first sends the replies
// to earlier frames.
func CutBefore() Order { return CutInside(0) }

// CutInside closes after it has read n bytes of the frame.
func CutInside(n int) Order { return Order{read: n, act: cut} }

// CutAfter closes after it has read the frame, without an answer.
func CutAfter() Order { return Order{read: -1, act: cut} }

func cut(c *Conn, _ Frame, _ func([]byte)) {
	c.Flush()
	c.Cut()
}

// CutReply carries out o, sends only n bytes of its reply, and closes.
func CutReply(n int, o Order) Order {
	return whole(func(c *Conn, f Frame, send func([]byte)) {
		o.act(c, f, func(frame []byte) {
			send(frame[:min(n, len(frame))])
			c.End()
		})
	})
}

// Stall reads n bytes of the frame and then nothing more, and neither answers
// nor closes: the client's Write blocks. The test ends it by Conn.Cut.
func Stall(n int) Order { return Order{read: n, act: stall} }

// Hang reads the frame and then nothing more, and neither answers nor closes, like a stopped process or a
// network partition.
func Hang() Order { return whole(stall) }

func stall(c *Conn, _ Frame, _ func([]byte)) { <-c.closingCh }

// Hold carries out o, but withholds its reply until a Flush order.
func Hold(o Order) Order {
	return whole(func(c *Conn, f Frame, _ func([]byte)) {
		o.act(c, f, func(frame []byte) {
			c.mu.Lock()
			defer c.mu.Unlock()
			c.held = append(c.held, slices.Clone(frame))
		})
	})
}

// Flush carries out o, and then sends the replies that Hold has withheld, newest first.
func Flush(o Order) Order {
	return whole(func(c *Conn, f Frame, send func([]byte)) {
		o.act(c, f, send)
		c.mu.Lock()
		held := c.held
		c.held = nil
		c.mu.Unlock()
		for _, frame := range slices.Backward(held) {
			send(frame)
		}
	})
}

// Reorder returns a script with one order per frame, whose replies are sent in reverse after the last frame.
func Reorder(orders ...Order) []Order {
	all := make([]Order, len(orders))
	for i, o := range orders {
		all[i] = Hold(o)
	}
	if n := len(orders); n > 0 {
		all[n-1] = Flush(orders[n-1])
	}
	return all
}
