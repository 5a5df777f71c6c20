package chaos

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"math/rand/v2"
	"net"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"ticketing.example/client"
	"ticketing.example/internal/test/chaos/history"
)

// clock is the one clock of a run.
type clock struct{ epoch time.Time }

func (c clock) now() history.Instant { return c.at(time.Now()) }

func (c clock) at(t time.Time) history.Instant { return history.Instant(t.Sub(c.epoch)) }

// A load is the clients of a run, and the workers that call them and record the outcomes.
type load struct {
	clock        clock
	seed         uint64
	addrs        []string
	clients      []*client.Client
	workers      []*worker
	extraWorkers []*worker                           // the probe and the sweepers, which make no random calls
	cold         atomic.Uint64                       // counter for the names of keys that are used once
	counts       [history.Extended + 1]atomic.Uint64 // indexed by outcome

	ended sync.WaitGroup
}

// clientIP is the address of client i, from 0.
func clientIP(i int) string { return fmt.Sprintf("127.0.2.%d", i+1) }

// newLoad creates the clients, each with its own IP address, and the workers. Most clients know
// all nodes, each starting with a different one. Every third client knows a single node, and
// finds the leader by redirect. The clients log their connection events to log.
func newLoad(clk clock, seed uint64, addrs []string, clients, workers int, log io.Writer) (*load, error) {
	l := &load{clock: clk, seed: seed, addrs: addrs}
	for i := range clients {
		first := i % len(addrs)
		known := append(append([]string{}, addrs[first:]...), addrs[:first]...)
		if i%3 == 2 {
			known = known[:1]
		}
		c, err := client.New(client.Config{
			Addrs: known, DialContext: dialFrom(clientIP(i)), Logger: slog.New(slog.NewTextHandler(log, nil)).With("client", i+1),
		})
		if err != nil {
			return nil, err
		}
		l.clients = append(l.clients, c)
	}
	for i := range workers {
		l.workers = append(l.workers, &worker{
			load: l, id: i, client: l.clients[i%clients], other: l.clients[(i+1)%clients],
			random: rand.New(rand.NewPCG(seed, uint64(i))),
		})
	}
	return l, nil
}

// dialFrom returns a dial function that uses ip as its source address.
func dialFrom(ip string) func(ctx context.Context, network, addr string) (net.Conn, error) {
	dialer := net.Dialer{
		LocalAddr:       &net.TCPAddr{IP: net.ParseIP(ip)},
		Timeout:         2 * time.Second,
		KeepAliveConfig: net.KeepAliveConfig{Enable: true, Idle: 15 * time.Second, Interval: 5 * time.Second, Count: 3},
	}
	return dialer.DialContext
}

// start runs the workers until ctx is done.
func (l *load) start(ctx context.Context) {
	for _, w := range l.workers {
		l.ended.Add(1)
		go func() {
			defer l.ended.Done()
			w.work(ctx)
		}()
	}
}

// end waits for the workers.
func (l *load) end() { l.ended.Wait() }

func (l *load) close() {
	for _, c := range l.clients {
		c.Close()
	}
}

// history returns all recorded calls. The workers must have returned.
func (l *load) history() []history.Op {
	var ops []history.Op
	for _, w := range slices.Concat(l.workers, l.extraWorkers) {
		ops = append(ops, w.ops...)
	}
	return ops
}

// calls returns the number of completed calls.
func (l *load) calls() (n uint64) {
	for i := range l.counts {
		n += l.counts[i].Load()
	}
	return n
}

// A worker makes one call after another.
type worker struct {
	load   *load
	id     int
	client *client.Client
	other  *client.Client // for releases by another client
	random *rand.Rand
	ops    []history.Op
	probes int // the probe worker's count of acquires, for unique key names
}

// record adds a completed call to the history.
func (w *worker) record(op history.Op) {
	w.load.counts[op.Outcome].Add(1)
	w.ops = append(w.ops, op)
}

// acquire makes one acquire and records it. It returns nil unless granted.
func (w *worker) acquire(ctx context.Context, key string, wait, lease int) *client.Ticket {
	return w.attempt(ctx, history.Op{Worker: w.id, Kind: history.Acquire, Key: key, Wait: uint8(wait), Lease: uint8(lease)})
}

func (w *worker) attempt(ctx context.Context, op history.Op) *client.Ticket {
	op.Call = w.load.clock.now()
	if deadline, ok := ctx.Deadline(); ok {
		op.Deadline = w.load.clock.at(deadline)
	}
	t, err := w.call(ctx, &op)
	op.Return = w.load.clock.now()
	if err == nil {
		op.Outcome, op.Token, op.Ends = history.Granted, t.Token(), w.load.clock.at(t.Deadline())
		if op.Slot {
			op.Slots = t.Slots()
		}
	} else {
		op.Outcome, op.Error = acquireOutcome(err), err.Error()
	}
	w.record(op)
	return t
}

// acquireOutcome maps an acquire's error to its outcome in the history.
func acquireOutcome(err error) history.Outcome {
	if _, late := errors.AsType[*client.InsufficientLeaseError](err); late {
		return history.Indeterminate // the key was granted, and the client is releasing it
	}
	switch {
	case errors.Is(err, client.ErrBusy):
		return history.Busy
	case client.ClassOf(err) == client.ClassNotGranted:
		return history.TimedOut
	case client.ClassOf(err) == client.ClassNotExecuted:
		return history.NotExecuted
	}
	return history.Indeterminate
}

// release calls do, which must release the key, and records the outcome.
func (w *worker) release(key string, token uint64, do func() error) {
	op := history.Op{Worker: w.id, Kind: history.Release, Key: key, Token: token}
	op.Call = w.load.clock.now()
	err := do()
	op.Return = w.load.clock.now()
	op.Outcome = releaseOutcome(err)
	if err != nil {
		op.Error = err.Error()
		if call, ok := errors.AsType[*client.CallError](err); ok {
			op.Retried = call.Retried
		}
	}
	w.record(op)
}

func releaseOutcome(err error) history.Outcome {
	switch {
	case err == nil:
		return history.Released
	case errors.Is(err, client.ErrNotHeld):
		return history.NotHeld
	case client.ClassOf(err) == client.ClassNotExecuted:
		return history.NotExecuted
	}
	return history.Indeterminate
}

// newProbe creates the worker that tests for availability. No network fault affects its client.
func (l *load) newProbe(addrs []string) (*worker, error) {
	workers, err := l.newExtraWorkers("127.0.3.1", addrs, 1)
	if err != nil {
		return nil, err
	}
	return workers[0], nil
}

// newSweepers creates the workers for the final sweep. No network fault affects their client.
func (l *load) newSweepers(addrs []string, count int) ([]*worker, error) {
	return l.newExtraWorkers("127.0.3.2", addrs, count)
}

// newExtraWorkers creates workers that the caller drives. Their calls are part of the history.
func (l *load) newExtraWorkers(ip string, addrs []string, count int) ([]*worker, error) {
	c, err := client.New(client.Config{Addrs: addrs, DialContext: dialFrom(ip)})
	if err != nil {
		return nil, err
	}
	l.clients = append(l.clients, c)
	var made []*worker
	for range count {
		id := len(l.workers) + len(l.extraWorkers)
		w := &worker{load: l, id: id, client: c, other: c, random: rand.New(rand.NewPCG(l.seed, uint64(id)))}
		l.extraWorkers = append(l.extraWorkers, w)
		made = append(made, w)
	}
	return made, nil
}

// lastKeys returns the keys, other than cold ones, that were used within the last epoch.
func (l *load) lastKeys() (keys []string) {
	var last history.Instant
	for _, w := range l.workers {
		if len(w.ops) > 0 {
			last = max(last, w.ops[len(w.ops)-1].Return)
		}
	}
	seen := map[string]bool{}
	for _, w := range l.workers {
		for i := len(w.ops) - 1; i >= 0 && last.Sub(w.ops[i].Return) < epoch; i-- {
			for key := range strings.FieldsSeq(w.ops[i].Key) {
				if !seen[key] && !strings.HasPrefix(key, "cold") {
					seen[key] = true
					keys = append(keys, key)
				}
			}
		}
	}
	return keys
}
