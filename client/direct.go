package client

import (
	"errors"
	"os"
	"sync"
	"sync/atomic"
	"time"
)

// Direct I/O lets a lone caller write its request and read the reply on its own goroutine. Passing through the
// session's writer and reader goroutines would cost almost as much as the round trip.
//
// Writing is safe, because it is done only while the TCP socket is nearly empty, so Write cannot block. Read
// can block, and would not notice a cancelled context. So the reader goroutine only lends the connection to
// callers, and takes it back as soon as one caller's Read, or one gap between calls, lasts a whole
// lendInterval. The call then waits for its outcome like any other. At most one goroutine reads at a time.

// Values of directIO.reader.
const (
	readerGoroutine int32 = iota
	readerNobody          // the reader goroutine is parked, and a caller may read
	readerCaller
	readerRecalled // a caller reads, and is being interrupted
)

// directIO is the session state that callers share with the writer and reader goroutines.
type directIO struct {
	possible bool       // the transport is a *net.TCPConn, with or without TLS on top
	writing  sync.Mutex // held from taking calls until their Write has returned
	batch    []*call    // guarded by writing, as is out
	out      []byte
	// unansweredBytes counts the bytes written since nothing was in flight. They may still be in the send
	// buffer.
	unansweredBytes atomic.Int64

	wanted   atomic.Bool // asks for a loan: a caller has written directly, but could not read
	reader   atomic.Int32
	loans    atomic.Uint32 // counts the times that a caller has read
	returned chan struct{} // capacity 1; resumes the reader goroutine
}

// claimDirectLocked returns a session for direct I/O if the client is otherwise idle, or nil. The caller must
// then call sendDirect.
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
	if !s.direct.possible || s.direct.unansweredBytes.Load() > directBytes {
		return nil
	}
	locked := s.direct.writing.TryLock() // Lock could deadlock: the writer takes Client.mu under this lock
	if !locked {
		return nil
	}
	s.load.Add(1)
	return s
}

// sendDirect writes k on the caller's goroutine, and releases the lock that claimDirectLocked took.
func (s *session) sendDirect(k *call) {
	d := &s.direct
	defer d.writing.Unlock()
	d.batch = append(d.batch[:0], k)
	s.sendBatch()
}

// readDirect reads replies on the caller's goroutine until k completes, ended is closed, or the reader
// goroutine takes the connection back. It returns at once if the connection is not on offer.
func (s *session) readDirect(ended <-chan struct{}, k *call) {
	d := &s.direct
	if !d.reader.CompareAndSwap(readerNobody, readerCaller) {
		d.wanted.Store(true)
		return
	}
	d.loans.Add(1)
	defer func() {
		answered := len(k.done) > 0 && s.input.end.kind == endNone
		// Resume the reader goroutine after a recall, or if work is left.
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

// wakeReader resumes a parked reader goroutine, because replies are due that no caller will read.
func (s *session) wakeReader() {
	if d := &s.direct; d.reader.Load() == readerNobody && d.reader.CompareAndSwap(readerNobody, readerGoroutine) {
		d.returned <- struct{}{}
	}
}

// maybeLend parks the reader goroutine and lets callers read, if one has asked and at most one call is in
// flight. It returns when calls no longer follow each other quickly.
func (s *session) maybeLend() {
	d := &s.direct
	if !d.wanted.Load() || !d.wanted.Swap(false) || s.load.Load() > 1 {
		return
	}
	loans := d.loans.Load()
	d.reader.Store(readerNobody)
	if s.load.Load() > 0 && d.reader.CompareAndSwap(readerNobody, readerGoroutine) {
		return // a call is in flight whose caller may have missed the offer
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

// recall interrupts a caller's Read, and waits until the caller has stopped reading.
func (s *session) recall() {
	d := &s.direct
	_ = s.raw.SetReadDeadline(time.Unix(1, 0)) // fails only on a closed connection, whose Read returns anyway
	<-d.returned
	d.reader.Store(readerGoroutine)
	_ = s.raw.SetReadDeadline(time.Time{})
}
