package client

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"ticketing.example/codec"
)

// MaxHold returns how long the server lets a client hold a key in all by extending
// its lease: its setting MAX_HOLD. 0: it extends no lease, and none is longer than
// 250 s. Unless a hello has told it, the client asks over a connection of its own
// (§5.1), for 5 s at most, and
// again after the server may have been restarted.
func (c *Client) MaxHold(ctx context.Context) (time.Duration, error) {
	if most, known := c.knownMaxHold(); known && !c.maxHoldStale.Load() {
		return most, nil
	}
	asking, cancel := context.WithTimeout(ctx, releaseLimit)
	defer cancel()
	defer context.AfterFunc(c.untilClose, cancel)()
	err := errNoAnswer
	select {
	case c.asking <- struct{}{}:
		var most time.Duration
		most, err = c.learnMaxHold(asking)
		<-c.asking
		if err == nil {
			return most, nil
		}
	case <-asking.Done():
	}
	most, known := c.knownMaxHold()
	switch {
	case c.untilClose.Err() != nil:
		return 0, ErrClosed
	case known:
		if ctx.Err() == nil {
			c.maxHoldStale.Store(false) // the next connection is a reason to ask again
		}
		return most, nil
	case ctx.Err() != nil:
		return 0, causeOf(ctx)
	}
	return 0, fmt.Errorf("the server did not report its MAX_HOLD: %w", err)
}

func (c *Client) knownMaxHold() (most time.Duration, known bool) {
	most = time.Duration(c.maxHold.Load())
	return max(0, most), most != 0
}

// learnMaxHold asks one server after the other until ctx ends, unless another caller has
// the answer by now.
func (c *Client) learnMaxHold(ctx context.Context) (time.Duration, error) {
	if most, known := c.knownMaxHold(); known && !c.maxHoldStale.Load() {
		return most, nil
	}
	c.mu.Lock()
	addr := c.route.target
	c.mu.Unlock()
	for place := slices.Index(c.cfg.Addrs, addr); ; {
		most, next, err := c.askMaxHold(ctx, addr)
		if err == nil {
			c.maxHold.Store(int64(cmp.Or(most, noMaxHold)))
			c.maxHoldStale.Store(false)
			return most, nil
		}
		if addr = next; next == "" {
			place = (place + 1) % len(c.cfg.Addrs)
			addr = c.cfg.Addrs[place]
		}
		select {
		case <-time.After(backoffElection):
		case <-ctx.Done():
			return 0, err
		}
	}
}

// askMaxHold asks one server. next is where the leader is, if that server says so.
func (c *Client) askMaxHold(ctx context.Context, addr string) (most time.Duration, next string, err error) {
	s, err := c.open(ctx, addr)
	if err != nil {
		return 0, "", err
	}
	defer s.raw.Close()
	defer context.AfterFunc(ctx, func() { s.raw.Close() })()
	_ = s.conn.SetDeadline(time.Now().Add(greetingLimit)) // a connection without deadlines is broken, and its Read ends too
	if _, err := s.conn.Write(codec.AppendExtend(nil, 0, 0, "max-hold")); err != nil {
		return 0, "", brokenError(addr, err)
	}
	buf, have := make([]byte, 4*codec.MaxFrame), 0
	for {
		var r codec.Reply
		n, err := codec.ParseReply(buf[:have], &r)
		if err != nil {
			return 0, "", fmt.Errorf("%s: %w", addr, err)
		}
		switch {
		case n == 0:
			more, err := s.conn.Read(buf[have:])
			if have += more; more == 0 {
				if ctx.Err() != nil { // which has closed the connection
					return 0, next, fmt.Errorf("%s: %w", addr, errNoAnswer)
				}
				return 0, next, brokenError(addr, err)
			}
			continue
		case r.Op == codec.OpExtended:
			return time.Duration(r.Token) * time.Second, "", nil
		case r.Op == codec.OpMoved, r.Op == codec.OpLeader:
			next = string(r.Text)
		case r.Op == codec.OpError && string(r.Text) == codec.ReasonBadOp.String():
			return 0, "", nil
		case r.Op == codec.OpError:
			return 0, next, s.errorReply(string(r.Text)).err
		}
		have = copy(buf, buf[n:have])
	}
}

// extension is the work of extending one ticket's lease again and again.
type extension struct {
	ctx  context.Context // ends when no more extensions are to be sent; with the cause ErrLeaseExpired if the key is lost
	stop context.CancelCauseFunc
	done chan struct{} // closed when the last one is answered, or given up
}

// AutoExtend has the client extend the lease until the ticket is released, for as long
// as the server's MAX_HOLD allows (§5). If that fails, the contexts of the ticket end
// with its lease. Only contexts that are made afterwards know of extensions.
//
// The error is ErrNoExtensions if MAX_HOLD is 0. Then the lease is as it was.
func (t *Ticket) AutoExtend(ctx context.Context) error {
	if err := t.startExtending(ctx); err != nil {
		return &CallError{Op: "extend", Key: t.key, Class: ClassNotExecuted, Err: err}
	}
	return nil
}

func (t *Ticket) startExtending(ctx context.Context) error {
	most, err := t.c.MaxHold(ctx)
	if err == nil && most == 0 {
		err = ErrNoExtensions
	}
	if err != nil {
		return err
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.extension != nil || t.state != ticketHeld {
		return nil
	}
	e := &extension{done: make(chan struct{})}
	e.ctx, e.stop = context.WithCancelCause(t.c.ctx)
	if !t.c.spawn(func() { t.extendUntil(e, t.granted.add(most)) }) {
		return ErrClosed
	}
	t.extension = e
	return nil
}

// maxHoldEnd returns when the client may hold the key no longer. Usually MAX_HOLD is known. After
// a restart of the server, the question may take half of what is left of the lease.
func (t *Ticket) maxHoldEnd(ctx context.Context) instant {
	if most, _ := t.c.knownMaxHold(); t.c.welcomed.Load() { // the next session's hello corrects it
		return t.granted.add(most)
	}
	ctx, cancel := context.WithTimeout(ctx, t.end().sub(t.c.now())/2)
	defer cancel()
	most, err := t.c.MaxHold(ctx)
	if err != nil {
		return never
	}
	return t.granted.add(most)
}

// extendUntil extends the lease whenever a third of it has passed, until e is stopped or
// the key would be held beyond the limit.
func (t *Ticket) extendUntil(e *extension, limit instant) {
	defer close(e.done)
	c := t.c
	for next := t.end().add(-2 * t.lease / 3); ; {
		select {
		case <-time.After(next.sub(c.now())):
		case <-e.ctx.Done():
		}
		limit = min(limit, t.maxHoldEnd(e.ctx))
		if e.ctx.Err() != nil { // also when the timer was as quick
			return
		}
		now, end := c.exactNow(), t.end()
		lease := min(t.lease, limit.sub(now)).Truncate(time.Second)
		if now >= end || now.add(lease) <= end {
			return // too late; or nothing is left of MAX_HOLD
		}
		since, err := t.extend(c.ctx, lease, min(releaseLimit, end.sub(now)), limit, false)
		next = since.add(t.lease / 3)
		if err == nil { // unless Keep has set another end by now
			c.noteLease(since.add(lease))
			t.ends.CompareAndSwap(int64(end), int64(since.add(lease-t.margin)))
		}
		switch server, _ := errors.AsType[*ServerError](err); {
		case e.ctx.Err() != nil:
			return
		case err == nil:
		case errors.Is(err, ErrNotHeld):
			c.log.Warn("ticketing: the lease was lost before its expiry", "key", t.key)
			t.ends.Store(int64(now))
			e.stop(ErrLeaseExpired)
			return
		case errors.Is(err, ErrNoExtensions), server != nil && server.Reason == codec.ReasonBadOp.String(): // it was restarted without MAX_HOLD
			return
		default:
			c.log.Warn("ticketing: the lease is not extended yet", "key", t.key, "reason", err)
			next = max(c.now(), now.add(backoffMax))
		}
	}
}

// extend has the server begin a new lease, of whole seconds, and waits for the answer for as long
// as patience says. The lease lasts at least that long, counted from the instant in the result.
//
// ErrNotHeld means that the key is lost. The server also says N to a lease that would end after
// the limit of MAX_HOLD: if that is possible, the error is errBeyondMaxHold.
func (t *Ticket) extend(ctx context.Context, lease, patience time.Duration, limit instant, keep bool) (instant, error) {
	c := t.c
	k := c.newCall(kindExtend, t.token, t.key, c.now().add(patience))
	k.seconds, k.extends, k.limit, k.keep = uint32(lease/time.Second), t, t.limit, keep
	k.needsExtensions = k.needsExtensions || t.limit > 1
	since, verdict, cause := c.sendExtension(ctx, k)
	if most, known := c.knownMaxHold(); known {
		limit = min(limit, t.granted.add(most))
	}
	switch {
	case verdict == verdictClosed, verdict == verdictRefused:
		return 0, cause
	case verdict == verdictExtended:
		return since, nil
	case verdict == verdictNotHeld && c.now().add(lease) <= limit:
		return 0, ErrNotHeld
	case verdict == verdictNotHeld:
		cause = errBeyondMaxHold
	}
	return 0, fmt.Errorf("%w: %w", ErrIndeterminate, cause)
}

// sendExtension submits k, waits for its verdict and frees it.
func (c *Client) sendExtension(ctx context.Context, k *call) (since instant, v verdict, cause error) {
	if !c.submit(k) {
		c.free(k)
		return 0, verdictClosed, ErrClosed
	}
	if !k.await(ctx) {
		if k.present.CompareAndSwap(true, false) {
			return 0, verdictIndeterminate, causeOf(ctx)
		}
		<-k.done // the answer was quicker
	}
	defer c.free(k)
	return k.since, k.verdict, k.cause
}

// extendLimit is how long an extension to this lease may take, retries included.
func extendLimit(lease time.Duration) time.Duration {
	if lease > maxLease {
		return 3 * storeLimit
	}
	return releaseLimit
}

// spawn runs f on a goroutine that Close waits for. f ends when the client's context
// does. It reports false if the client is closing.
func (c *Client) spawn(f func()) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.phase != phaseOpen {
		return false
	}
	c.wg.Go(f)
	return true
}
