// Package logbuffer decouples logging from a destination that may stall, such as a full pipe.
// It owns a bounded buffer and never makes a writer wait for I/O: a line that does not fit is
// dropped whole and counted.
package logbuffer

import (
	"bytes"
	"context"
	"io"
	"sync"
	"sync/atomic"
	"time"
)

// atomicWriteSize is PIPE_BUF: a write up to this size is not interleaved with other writers of a pipe.
const atomicWriteSize = 4096

// reserveFactor is the capacity for WriteReserved, as a multiple of the limit. It is allocated on demand.
const reserveFactor = 64

// Writer forwards lines in order from a goroutine of its own. It is safe for concurrent use.
type Writer struct {
	limit   int
	dropped atomic.Uint64
	done    chan struct{} // closed when everything is written after Close

	mu      sync.Mutex // never held during I/O
	changed sync.Cond
	pending []byte // lines that wait for the next batch
	closed  bool

	reserved        int    // bytes of pending that do not count against limit
	queued, written uint64 // running byte totals; written includes failed writes
}

// New returns a Writer that queues up to limit bytes, beside the batch that is being written.
func New(dst io.Writer, limit int) *Writer {
	w := &Writer{limit: limit, done: make(chan struct{})}
	w.changed.L = &w.mu
	go w.forward(dst)
	return w
}

// Write queues a copy of one or more whole lines, or drops them. It never fails.
func (w *Writer) Write(lines []byte) (int, error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.closed || len(w.pending)-w.reserved+len(lines) > w.limit {
		w.drop(lines)
	} else {
		w.queueLocked(lines)
	}
	return len(lines), nil
}

// WriteReserved is Write for rare bursts of important lines. They count against a separate, larger limit.
func (w *Writer) WriteReserved(lines []byte) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.closed || w.reserved+len(lines) > reserveFactor*w.limit {
		w.drop(lines)
	} else {
		w.reserved += len(lines)
		w.queueLocked(lines)
	}
}

func (w *Writer) queueLocked(lines []byte) {
	w.pending = append(w.pending, lines...)
	w.queued += uint64(len(lines))
	w.changed.Broadcast()
}

// Flush waits until the lines that are queued now have been written, or until ctx is done.
func (w *Writer) Flush(ctx context.Context) {
	stop := context.AfterFunc(ctx, func() {
		w.mu.Lock()
		defer w.mu.Unlock()
		w.changed.Broadcast()
	})
	defer stop()
	w.mu.Lock()
	defer w.mu.Unlock()
	for end := w.queued; w.written < end && ctx.Err() == nil; {
		w.changed.Wait()
	}
}

// Dropped returns how many lines did not fit or were refused by the destination.
func (w *Writer) Dropped() uint64 { return w.dropped.Load() }

// Close waits up to timeout for the queued lines to be written. It does not close the destination.
func (w *Writer) Close(timeout time.Duration) {
	w.mu.Lock()
	w.closed = true
	w.changed.Broadcast()
	w.mu.Unlock()
	select {
	case <-w.done:
	case <-time.After(timeout):
	}
}

func (w *Writer) drop(lines []byte) { w.dropped.Add(uint64(bytes.Count(lines, []byte{'\n'}))) }

// forward writes batches to dst until Close, in chunks that end at a line boundary where possible.
func (w *Writer) forward(dst io.Writer) {
	defer close(w.done)
	for batch := w.swap(nil); len(batch) > 0; batch = w.swap(batch) {
		for rest := batch; len(rest) > 0; {
			chunk := rest[:min(len(rest), atomicWriteSize)]
			if end := bytes.LastIndexByte(chunk, '\n'); end >= 0 {
				chunk = chunk[:end+1]
			}
			if n, err := dst.Write(chunk); err != nil {
				w.drop(chunk[n:])
			}
			rest = rest[len(chunk):]
		}
	}
}

// swap waits for pending lines and returns them. spent, the batch just written, becomes the new pending
// buffer. The result is empty once the Writer is closed and drained.
func (w *Writer) swap(spent []byte) (batch []byte) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.written += uint64(len(spent))
	w.changed.Broadcast()
	if cap(spent) > 2*w.limit { // do not retain a buffer that a burst has enlarged
		spent = nil
	}
	for len(w.pending) == 0 && !w.closed {
		w.changed.Wait()
	}
	batch = w.pending
	w.pending = spent[:0]
	w.reserved = 0
	return batch
}
