package client

import (
	"context"
	"sync"
	"sync/atomic"
	"time"
)

// lifetime tells the client's goroutines how far Close has come, and lets Close wait for them. Its fields
// need no lock: init sets them, or they synchronize themselves.
type lifetime struct {
	stop             context.CancelFunc // cancels ctx, which stops the connector and the timer loop
	ctx              context.Context    // done when Close has finished draining
	untilClose       context.Context    // done when Close is called
	cancelUntilClose context.CancelFunc // cancels untilClose
	wg               sync.WaitGroup     // the client's goroutines, except a read of the secret
	closing          atomic.Bool        // Close was called; set before Client.phase changes
	closeDone        chan struct{}      // closed when the first Close has finished
}

func (l *lifetime) init() {
	l.ctx, l.stop = context.WithCancel(context.Background())
	l.untilClose, l.cancelUntilClose = context.WithCancel(l.ctx)
	l.closeDone = make(chan struct{})
}

// isClosing reports whether Close was called.
func (l *lifetime) isClosing() bool { return l.closing.Load() }

// closeOnce runs shutDown unless an earlier call has, and returns when that and the client's goroutines have finished.
func (l *lifetime) closeOnce(shutDown func()) {
	if !l.closing.Swap(true) { // not sync.Once: waiting for it would stop time in a synctest bubble
		shutDown()
		l.wg.Wait()
		close(l.closeDone)
	}
	<-l.closeDone
}

// pendingWork counts the acquires, other requests, jobs and sessions that Close waits for.
type pendingWork struct {
	count   atomic.Int64
	drained chan struct{} // capacity 1; signals that count has reached 0
}

func (p *pendingWork) init() { p.drained = make(chan struct{}, 1) }

func (p *pendingWork) begin() { p.count.Add(1) }

func (p *pendingWork) end() {
	if p.count.Add(-1) == 0 {
		select {
		case p.drained <- struct{}{}:
		default:
		}
	}
}

// await waits until nothing is pending, or the timeout has passed.
func (p *pendingWork) await(timeout time.Duration) {
	timer := time.NewTimer(timeout)
	defer timer.Stop()
	for p.count.Load() > 0 {
		select {
		case <-p.drained:
		case <-timer.C:
			return
		}
	}
}
