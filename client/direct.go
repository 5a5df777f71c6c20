package client

import (
	"errors"
	"os"
	"sync"
	"sync/atomic"
	"time"
)

// A caller that is alone writes its request and reads the reply itself. Going through the writer's and
// the reader's goroutine costs almost as much as the round trip.
//
// Its Write cannot block, because its TCP socket is nearly empty. Its Read can. So the
// reader's goroutine only lends the connection: it takes it back as soon as one Read or one pause between
// calls has lasted for a whole lendInterval. From then on, the call waits like any other.

// Who reads a session.
const (
	readerGoroutine int32 = iota
	readerNobody          // the connection is on offer
	readerCaller
	readerRecalled // a caller, whose Read is being interrupted
)

// directIO is the part of a session that lets callers use its connection.
type directIO struct {
	possible bool       // the transport is TCP
	writing  sync.Mutex // held from taking calls until their Write has returned
	batch    []*call    // under writing, as is out
	out      []byte
	// unansweredBytes counts the bytes written since the server last had nothing to answer. They may still be in the socket.
	unansweredBytes atomic.Int64

	wanted   atomic.Bool // a caller has written itself, and would have read too
	reader   atomic.Int32
	loans    atomic.Uint32 // so far
	returned chan struct{} // capacity 1: the reader's goroutine is to go on
	deadline time.Time     // for reading, unless a caller is being interrupted; under session.mu
}

// claimDirectLocked returns a session on which the caller must call sendDirect, or nil.
func (c *Client) claimDirectLocked(k *call) *session {
	if k.kind.hasNoCaller() || len(c.live) == 0 || c.queue.len() > 0 || c.wokenCallers.Load() > 0 {
		return nil
	}
	for _, s := range c.live {
		if !s.idle || s.load.Load() > 0 {
			return nil
		}
	}
	s := c.live[0]
	if !s.direct.possible || s.direct.unansweredBytes.Load() > directBytes || s.level.Load() == levelUnknown || !s.direct.writing.TryLock() {
		return nil
	}
	s.load.Add(1)
	return s
}

// sendDirect is the writer's work for one call.
func (s *session) sendDirect(k *call) {
	d := &s.direct
	defer d.writing.Unlock()
	d.batch = append(d.batch[:0], k)
	s.sendBatch()
}

// readDirect reads until k has its verdict, if the connection is on offer and for as long as it is lent.
func (s *session) readDirect(ended <-chan struct{}, k *call) {
	d := &s.direct
	if !d.reader.CompareAndSwap(readerNobody, readerCaller) {
		d.wanted.Store(true)
		return
	}
	d.loans.Add(1)
	defer func() {
		answered := len(k.done) > 0 && s.input.end.kind == endNone
		if !d.reader.CompareAndSwap(readerCaller, readerNobody) {
			d.returned <- struct{}{}
		} else if s.load.Load() > 0 || !answered {
			s.wakeReader()
		}
	}()
	for len(k.done) == 0 && s.input.end.kind == endNone {
		select {
		case <-ended:
			return
		default:
		}
		if err := s.readOnce(); errors.Is(err, os.ErrDeadlineExceeded) {
			return
		} else if err != nil {
			s.readFailed(err)
		}
	}
}

// wakeReader ends the offer of the connection, because replies are due that no caller reads.
func (s *session) wakeReader() {
	if d := &s.direct; d.reader.Load() == readerNobody && d.reader.CompareAndSwap(readerNobody, readerGoroutine) {
		d.returned <- struct{}{}
	}
}

// maybeLend lets callers read, for as long as one call follows the other quickly.
func (s *session) maybeLend() {
	d := &s.direct
	if !d.wanted.Load() || !d.wanted.Swap(false) || s.load.Load() > 1 {
		return
	}
	loans := d.loans.Load()
	d.reader.Store(readerNobody)
	if s.load.Load() > 0 && d.reader.CompareAndSwap(readerNobody, readerGoroutine) {
		return // its sender may have found nothing on offer
	}
	tick := time.NewTicker(lendInterval)
	defer tick.Stop()
	for {
		select {
		case <-d.returned:
			return
		case <-tick.C:
		}
		if now := d.loans.Load(); now != loans {
			loans = now
		} else if d.reader.CompareAndSwap(readerNobody, readerGoroutine) {
			return
		} else if d.reader.CompareAndSwap(readerCaller, readerRecalled) {
			s.recall()
			return
		}
	}
}

// recall interrupts the Read of a caller, and waits until that has left.
func (s *session) recall() {
	d := &s.direct
	s.mu.Lock()                                // or readUntil could overwrite this deadline
	_ = s.raw.SetReadDeadline(time.Unix(1, 0)) // it fails only on a closed connection, whose Read ends too
	s.mu.Unlock()
	<-d.returned
	d.reader.Store(readerGoroutine)
	s.mu.Lock()
	defer s.mu.Unlock()
	_ = s.raw.SetReadDeadline(d.deadline)
}

// readUntil ends the reading at that time. A connection without deadlines is broken, and its Read ends too.
func (s *session) readUntil(deadline time.Time) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.direct.deadline = deadline
	if s.direct.reader.Load() != readerRecalled {
		_ = s.raw.SetReadDeadline(deadline)
	}
}
