package chaos

import (
	"context"
	"fmt"
	"strings"
	"time"

	"ticketing.example/auth"
	"ticketing.example/client"
	"ticketing.example/codec"
	"ticketing.example/internal/test/chaos/history"
)

// This file has the workers' operations that mix plain locks, key sets, permits and slots of mixed sizes, and read locks on
// the same few keys.

const (
	mixedKeys = 10 // these keys keep their names, so the final sweep finds any that stays blocked
	extension = 3  // seconds; no lease is longer, so no extension shortens one
	poolSize  = 4  // the limit of each semaphore
)

// drawMixed draws an acquire of a lock, a set, some permits of a semaphore, or a read lock. Its first key has the
// number first, and a set's other keys have numbers in [first, of).
func (w *worker) drawMixed(first, of int) history.Op {
	op := history.Op{Worker: w.id, Kind: history.Acquire, Wait: uint8(w.seconds(0, 2)), Lease: uint8(w.seconds(1, extension))}
	op.Limit = []uint16{1, poolSize, poolSize, codec.LimitShared, 1}[w.random.IntN(5)]
	if op.Limit == poolSize {
		op.Permits = []int{1, 1, 1, 2, 2, 3}[w.random.IntN(6)]
	}
	keys := []string{fmt.Sprint("mixed", first)}
	for op.Limit == 1 && len(keys) < 3 && w.random.IntN(4) != 0 {
		keys = append(keys, fmt.Sprint("mixed", first+w.random.IntN(of-first)))
	}
	op.Key = codec.JoinKeys(keys...)
	return op
}

// mixed takes any kind of hold. It cancels some waits, extends some holds, and keeps a few beyond their first lease.
func (w *worker) mixed(ctx context.Context) {
	acquire := w.drawMixed(w.random.IntN(mixedKeys), mixedKeys)
	acquire.Slot = acquire.Limit == poolSize && w.random.IntN(4) != 0
	waiting := ctx
	if w.random.IntN(10) == 0 {
		var cancel context.CancelFunc
		waiting, cancel = context.WithTimeout(ctx, time.Duration(w.random.IntN(100))*time.Millisecond)
		defer cancel()
	}
	t := w.attempt(waiting, acquire)
	if t == nil {
		return
	}
	if acquire.Permits > 1 {
		w.usePermits(ctx, t, w.ops[len(w.ops)-1])
		return
	}
	if w.random.IntN(3) == 0 {
		op := history.Op{Worker: w.id, Kind: history.Extend, Key: t.Key(), Token: t.Token(), Lease: extension, Outcome: history.Extended, Call: w.load.clock.now()}
		if err := w.client.ExtendWith(ctx, t.Keys(), t.Token(), extension*time.Second); err != nil {
			op.Outcome, op.Error = releaseOutcome(err), err.Error()
		}
		op.Return = w.load.clock.now()
		if w.record(op); w.random.IntN(15) == 0 {
			w.pause(2 * time.Second)
		}
	}
	w.pause(60 * time.Millisecond)
	w.release(t.Key(), t.Token(), func() error { return w.client.ReleaseSet(ctx, t.Keys(), t.Token()) })
}

// usePermits is the rest of mixed for a grant of several permits, which only their ticket can extend or release.
func (w *worker) usePermits(ctx context.Context, t *client.Ticket, grant history.Op) {
	if w.random.IntN(3) == 0 {
		// A keep counts from the grant, so the history dates it from the acquire.
		op := history.Op{Worker: w.id, Kind: history.Extend, Key: t.Key(), Token: t.Token(), Lease: extension, Outcome: history.Extended, Call: grant.Call}
		if err := t.Keep(ctx, extension*time.Second); err != nil {
			op.Outcome, op.Error = releaseOutcome(err), err.Error()
		}
		op.Return = w.load.clock.now()
		w.record(op)
		if grant.Lease == 1 && w.random.IntN(2) == 0 {
			time.Sleep(grant.Ends.Sub(op.Return) + 100*time.Millisecond)
		}
	}
	w.pause(60 * time.Millisecond)
	w.releaseTicket(ctx, t)
}

// call makes the acquire that op describes.
func (w *worker) call(ctx context.Context, op *history.Op) (*client.Ticket, error) {
	wait, lease := client.Wait(time.Duration(op.Wait)*time.Second), client.Lease(time.Duration(op.Lease)*time.Second)
	var mode client.Option
	switch {
	case strings.Contains(op.Key, " "):
		return w.client.AcquireSet(ctx, strings.Fields(op.Key), 0, wait, lease)
	case op.Limit == codec.LimitShared:
		mode = client.Shared()
	case op.Slot:
		mode = client.Slots(int(op.Limit))
	case op.Limit > 1:
		mode = client.Limit(int(op.Limit))
	}
	return w.client.Acquire(ctx, op.Key, 0, wait, lease, mode, client.Permits(max(1, op.Permits)))
}

// pipelined sends acquires with the same first key in one write, so that their order of arrival
// is known. It does nothing unless the node that it picks is the leader.
func (w *worker) pipelined(ctx context.Context) {
	conn, err := dialFrom(sentinelIP)(ctx, "tcp", w.load.addrs[w.random.IntN(len(w.load.addrs))])
	if err != nil {
		return
	}
	defer conn.Close()
	conn.SetDeadline(time.Now().Add(2 * time.Second))
	if auth.Login(conn, nil) != nil {
		return
	}
	conn.Write(codec.AppendHello(nil, [codec.ClientIDSize]byte{1, byte(w.id)}, "in line"))
	conn.Write(codec.AppendHello2(nil, 0, uint32(len(w.ops)))) // several permits need level 2
	replies := sentinel{conn: conn}
	for range 2 {
		if r, err := replies.read(); err != nil || r.Op != 'H' { // only the leader answers a hello with H
			return
		}
	}
	var ops [5]history.Op
	var requests []byte
	first, sent := w.random.IntN(mixedKeys), w.load.clock.now()
	for i := range ops {
		op := &ops[i]
		*op = w.drawMixed(first, mixedKeys)
		op.Place, op.Call, op.Return, op.Outcome = i+1, sent, sent, history.Indeterminate
		text := codec.JoinPermits(op.Key, codec.AskPermits(op.Permits))
		requests = codec.AppendAcquireWith(requests, uint64(i), uint32(op.Wait), op.Lease, op.Limit, text)
	}
	conn.Write(requests)
	for open := len(ops); open > 0; open-- {
		r, err := replies.read()
		if err != nil {
			break
		}
		switch now := w.load.clock.now(); r.Op {
		case codec.OpTimeout:
			ops[r.Owner].Outcome, ops[r.Owner].Return = history.TimedOut, now
		case codec.OpGranted:
			op := &ops[r.Owner]
			op.Outcome, op.Token, op.Return, op.Ends = history.Granted, r.Token, now, sent.Add(time.Duration(op.Lease)*time.Second)
			w.record(history.Op{Worker: w.id, Kind: history.Release, Key: op.Key, Token: r.Token, Outcome: history.Indeterminate, Call: now, Return: now})
			conn.Write(codec.AppendRelease(nil, r.Token, r.Text))
			open++
		}
	}
	for _, op := range ops {
		w.record(op)
	}
}
