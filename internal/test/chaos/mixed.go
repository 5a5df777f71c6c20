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

// This file has the workers' operations that mix plain locks, key sets, semaphores, slots and read locks on the same
// few keys.

const (
	mixedKeys = 10 // these keys keep their names, so the final sweep finds any that stays blocked
	extension = 3  // seconds; no lease is longer, so no extension shortens one
)

// drawMixed draws an acquire of a lock, a set, a semaphore or a read lock. Its first key has the
// number first, and a set's other keys have numbers in [first, of).
func (w *worker) drawMixed(first, of int) history.Op {
	op := history.Op{Worker: w.id, Kind: history.Acquire, Wait: uint8(w.seconds(0, 2)), Lease: uint8(w.seconds(1, extension))}
	op.Limit = []uint16{1, 2, 2, codec.LimitShared, 1}[w.random.IntN(5)]
	keys := []string{fmt.Sprint("mixed", first)}
	for op.Limit == 1 && len(keys) < 3 && w.random.IntN(4) != 0 {
		keys = append(keys, fmt.Sprint("mixed", first+w.random.IntN(of-first)))
	}
	op.Key = codec.JoinKeys(keys...)
	return op
}

// mixed takes any kind of hold. It extends some, and keeps a few beyond their first lease.
func (w *worker) mixed(ctx context.Context) {
	acquire := w.drawMixed(w.random.IntN(mixedKeys), mixedKeys)
	acquire.Slot = acquire.Limit == 2 && w.random.IntN(4) != 0
	t := w.attempt(ctx, acquire)
	if t == nil {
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
	return w.client.Acquire(ctx, op.Key, 0, wait, lease, mode)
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
	replies := sentinel{conn: conn}
	if r, err := replies.read(); err != nil || r.Op != 'H' { // only the leader answers a hello with H
		return
	}
	var ops [5]history.Op
	var requests []byte
	first, sent := w.random.IntN(mixedKeys), w.load.clock.now()
	for i := range ops {
		op := &ops[i]
		*op = w.drawMixed(first, mixedKeys)
		op.Place, op.Call, op.Return, op.Outcome = i+1, sent, sent, history.Indeterminate
		requests = codec.AppendAcquireWith(requests, uint64(i), uint32(op.Wait), op.Lease, op.Limit, op.Key)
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
			conn.Write(codec.AppendRelease(nil, r.Token, op.Key))
			open++
		}
	}
	for _, op := range ops {
		w.record(op)
	}
}
