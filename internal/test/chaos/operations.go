package chaos

import (
	"context"
	"fmt"
	"time"

	"ticketing.example/client"
)

// This file has the operations that the load's workers (load.go) perform at random.

// Hot keys are often contended, and warm keys rarely. A cold key has a fresh name that only one worker uses.
const (
	hotKeys  = 3
	warmKeys = 64
)

// Every newcomerEvery-th worker only acts as a new client. If two nodes briefly believe that
// they lead, some client must reach the new leader while the others still talk to the old one.
const newcomerEvery = 12

// epoch is how long hot and warm keys keep their names. A key that an indeterminate acquire
// may hold is harder to check, so fresh names restore a known state.
const epoch = 12 * time.Second

// work makes calls until ctx is done. The calls do not inherit the cancellation, so that the
// last one also has the server's outcome.
func (w *worker) work(ctx context.Context) {
	calls := context.WithoutCancel(ctx)
	for ctx.Err() == nil {
		if w.id%newcomerEvery == 0 {
			w.asNewClient(calls)
		} else {
			w.drawOperation()(calls)
		}
		w.pause(20 * time.Millisecond)
	}
}

// drawOperation picks the worker's next operation at random, by weight.
func (w *worker) drawOperation() func(context.Context) {
	operations := []struct {
		weight int
		do     func(context.Context)
	}{
		{40, w.quick}, {15, w.queue}, {20, w.twice}, {2, w.abandonHot}, {4, w.abandonWarm}, {3, w.releaseLate}, {8, w.releaseByOther}, {3, w.cancelWait}, {2, w.releaseForged}, {2, w.asNewClient},
		{40, w.mixed}, {6, w.pipelined},
	}
	draw := 0
	for _, h := range operations {
		draw += h.weight
	}
	draw = w.random.IntN(draw)
	for _, h := range operations {
		if draw -= h.weight; draw < 0 {
			return h.do
		}
	}
	panic("not reached")
}

// quick tries to lock a key without waiting, and holds it briefly.
func (w *worker) quick(ctx context.Context) {
	w.hold(ctx, w.warm(), 0, w.seconds(1, 3), 10*time.Millisecond)
}

// queue waits for a contended key, and sometimes holds it long enough for a queue to form.
func (w *worker) queue(ctx context.Context) {
	most := 30 * time.Millisecond
	if w.random.IntN(8) == 0 {
		most = 600 * time.Millisecond
	}
	w.hold(ctx, w.hot(), w.seconds(1, 4), w.seconds(1, 3), most)
}

// twice takes a key that no other worker knows, and takes it again: the second
// acquire must be granted unless the first one's outcome is unknown.
func (w *worker) twice(ctx context.Context) {
	key := fmt.Sprint("cold", w.load.cold.Add(1))
	w.hold(ctx, key, 0, w.seconds(1, 3), time.Millisecond)
	w.hold(ctx, key, 0, w.seconds(1, 3), time.Millisecond)
}

// abandonHot acquires a contended key and lets its lease expire.
func (w *worker) abandonHot(ctx context.Context) { w.acquire(ctx, w.hot(), w.seconds(1, 4), 1) }

// abandonWarm acquires a warm key and lets its lease expire.
func (w *worker) abandonWarm(ctx context.Context) { w.acquire(ctx, w.warm(), 0, w.seconds(1, 3)) }

// releaseLate releases a key just before or after its lease expires.
func (w *worker) releaseLate(ctx context.Context) {
	key := w.warm()
	if t := w.acquire(ctx, key, 0, 1); t != nil {
		time.Sleep(time.Until(t.Deadline()) + time.Duration(w.random.IntN(40)-15)*time.Millisecond)
		w.release(key, t.Token(), func() error { return t.Release(ctx) })
	}
}

// releaseByOther acquires a key with one client and releases it with another.
func (w *worker) releaseByOther(ctx context.Context) {
	key := w.warm()
	if t := w.acquire(ctx, key, w.seconds(0, 1), w.seconds(1, 3)); t != nil {
		w.pause(10 * time.Millisecond)
		w.release(key, t.Token(), func() error { return w.other.Release(ctx, key, t.Token()) })
	}
}

// releaseForged releases a key that another worker may hold, with a token that was
// never issued for that key.
func (w *worker) releaseForged(ctx context.Context) {
	key, token := w.hot(), uint64(w.id+1)
	if t := w.acquire(ctx, fmt.Sprint("cold", w.load.cold.Add(1)), 0, 1); t != nil {
		token = t.Token()
	}
	w.release(key, token, func() error { return w.client.Release(ctx, key, token) })
}

// asNewClient acquires a key with a new client that knows one node. The worker's long-lived
// client, which may still talk to a deposed leader, then releases it.
func (w *worker) asNewClient(ctx context.Context) {
	addrs := w.load.addrs
	newcomer, err := client.New(client.Config{
		Addrs: addrs[w.random.IntN(len(addrs)):][:1], DialContext: dialFrom(clientIP(w.id % len(w.load.clients))),
	})
	if err != nil {
		panic(err) // the other clients have accepted these addresses
	}
	defer newcomer.Close()
	regular := w.client
	w.client = newcomer
	key := fmt.Sprint("cold", w.load.cold.Add(1))
	// Give up soon: this node may be unreachable while another one answers.
	brief, cancel := context.WithTimeout(ctx, 300*time.Millisecond)
	defer cancel()
	t := w.acquire(brief, key, 0, w.seconds(1, 3))
	w.client = regular
	if t != nil {
		w.release(key, t.Token(), func() error { return w.client.Release(ctx, key, t.Token()) })
	}
}

// cancelWait waits for a key, and gives up within half a second.
func (w *worker) cancelWait(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, time.Duration(w.random.IntN(500))*time.Millisecond)
	defer cancel()
	key := fmt.Sprintf("left%d.%d", w.random.IntN(hotKeys), w.epochNumber())
	if t := w.acquire(ctx, key, w.seconds(1, 4), 1); t != nil {
		w.pause(300 * time.Millisecond)
		w.releaseTicket(context.WithoutCancel(ctx), t)
	}
}

// hold acquires a key, holds it for a random time below most, and releases it.
func (w *worker) hold(ctx context.Context, key string, wait, lease int, most time.Duration) {
	if t := w.acquire(ctx, key, wait, lease); t != nil {
		w.pause(most)
		w.releaseTicket(ctx, t)
	}
}

func (w *worker) releaseTicket(ctx context.Context, t *client.Ticket) {
	w.release(t.Key(), t.Token(), func() error { return t.Release(ctx) })
}

func (w *worker) warm() string {
	return fmt.Sprintf("warm%d.%d", w.random.IntN(warmKeys), w.epochNumber())
}
func (w *worker) hot() string {
	return fmt.Sprintf("hot%d.%d", w.random.IntN(hotKeys), w.epochNumber())
}

func (w *worker) epochNumber() int { return int(time.Duration(w.load.clock.now()) / epoch) }

func (w *worker) seconds(least, most int) int { return least + w.random.IntN(most-least+1) }

// pause sleeps for a random time below d.
func (w *worker) pause(d time.Duration) { time.Sleep(time.Duration(w.random.Int64N(int64(d)))) }
