package client_test

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"net"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"ticketing.example/client"
	"ticketing.example/client/scripted"
	"ticketing.example/codec"
)

// spreadLease is the default lease, which the workers of these tests have.
const spreadLease = 30 * sec

var errStep = errors.New("the step has failed")

// group is workers with one list, each with its own client.
type group struct {
	*rig
	keys    []string
	key     string    // the group's key
	workers []*worker // those that have neither stopped nor died
	clients []*client.Client
	log     lockedLog
}

type worker struct {
	*client.Spread
	name    string
	client  *client.Client
	isDead  atomic.Bool // its connections are closed, and it opens no more
	mu      sync.Mutex
	conns   []net.Conn
	behaves func(context.Context, *client.Ticket) error // the step; nil succeeds
}

type lockedLog struct {
	mu   sync.Mutex
	text strings.Builder
}

func (l *lockedLog) Write(p []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.text.Write(p)
}

// lines returns the lines that contain text.
func (l *lockedLog) lines(text string) []string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return slices.DeleteFunc(slices.Collect(strings.Lines(l.text.String())), func(line string) bool { return !strings.Contains(line, text) })
}

// inGroup runs f in virtual time, with a group for that many keys, and no worker yet.
func inGroup(t *testing.T, keys int, f func(g *group)) {
	t.Helper()
	inVirtualTime(t, nil, func(r *rig) {
		g := &group{rig: r, keys: shardKeys(keys)}
		g.key, _ = client.GroupAndShares(g.keys, 1)
		defer func() {
			var closing sync.WaitGroup
			for _, c := range g.clients {
				closing.Go(func() { c.Close() })
			}
			closing.Wait()
			time.Sleep(time.Minute) // candidates check for slow steps after their stop
		}()
		f(g)
	})
}

func (g *group) join(opts ...client.Option) *worker {
	g.Helper()
	w := &worker{name: fmt.Sprint("w", len(g.clients))}
	var err error
	w.client, err = client.New(client.Config{
		Addrs: []string{"a:1"}, Sessions: 1, Name: w.name, DialContext: w.dialer(g.srv),
		Logger: slog.New(slog.NewTextHandler(&g.log, &slog.HandlerOptions{Level: slog.LevelWarn})),
	})
	if err != nil {
		g.Fatal(err)
	}
	g.clients = append(g.clients, w.client)
	if w.Spread, err = w.client.Spread(g.ctx, g.keys, w.step, opts...); err != nil {
		g.Fatal(err)
	}
	g.workers = append(g.workers, w)
	return w
}

// settle starts n workers at different phases of a second, and returns the owners once they are at rest.
func (g *group) settle(n int, opts ...client.Option) map[string]string {
	g.Helper()
	for range n {
		g.join(opts...)
		time.Sleep(sec / time.Duration(n+1))
	}
	g.awaitRest(30 * sec)
	time.Sleep(3 * sec)
	g.awaitRest(0)
	return g.owners()
}

func (w *worker) dialer(srv *scripted.Server) func(context.Context, string, string) (net.Conn, error) {
	return func(ctx context.Context, network, addr string) (net.Conn, error) {
		if w.isDead.Load() {
			return nil, scripted.ErrRefused
		}
		conn, err := srv.DialContext(ctx, network, addr)
		w.mu.Lock()
		defer w.mu.Unlock()
		if err == nil {
			w.conns = append(w.conns, conn)
		}
		return conn, err
	}
}

func (w *worker) step(ctx context.Context, t *client.Ticket) error {
	w.mu.Lock()
	behaves := w.behaves
	w.mu.Unlock()
	if behaves == nil {
		return nil
	}
	return behaves(ctx, t)
}

func (w *worker) setStep(step func(context.Context, *client.Ticket) error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.behaves = step
}

func failingStep(context.Context, *client.Ticket) error { return errStep }

// disconnect cuts w off from the server, until isDead is cleared.
func (w *worker) disconnect() {
	w.isDead.Store(true)
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, conn := range w.conns {
		conn.Close()
	}
}

func (g *group) kill(w *worker) {
	w.disconnect()
	g.stop(w)
}

func (g *group) stop(w *worker) {
	w.Stop()
	g.forget(w)
}

// forget expects no keys on w.
func (g *group) forget(w *worker) {
	g.workers = slices.DeleteFunc(g.workers, func(other *worker) bool { return other == w })
}

// owners returns the name of each key's leader.
func (g *group) owners() map[string]string {
	owners := map[string]string{}
	for _, w := range g.workers {
		for _, key := range w.Leading() {
			if other := owners[key]; other != "" {
				g.Fatalf("%s and %s lead %s, want one of them", other, w.name, key)
			}
			owners[key] = w.name
		}
	}
	return owners
}

func (g *group) checkOwned() error {
	if owned := len(g.owners()); owned != len(g.keys) {
		return fmt.Errorf("%d keys have an owner, want %d", owned, len(g.keys))
	}
	return nil
}

func (g *group) checkRest() error {
	if err := g.checkOwned(); err != nil {
		return err
	}
	var counts []int
	for _, w := range g.workers {
		counts = append(counts, len(w.Leading()))
	}
	if slices.Max(counts)-slices.Min(counts) > 1 {
		return fmt.Errorf("the counts are %d, want a difference of at most 1", counts)
	}
	for _, key := range g.keys {
		if waiters := g.srv.Waiting(key); waiters > 0 {
			return fmt.Errorf("%s has %d waiters, want none", key, waiters)
		}
	}
	return nil
}

func (g *group) awaitRest(limit time.Duration) time.Duration {
	g.Helper()
	return g.await(limit, g.checkRest)
}

// await returns how long it takes until check passes. It fails the test if that is above limit.
func (g *group) await(limit time.Duration, check func() error) time.Duration {
	g.Helper()
	for began := time.Now(); ; time.Sleep(100 * time.Millisecond) {
		synctest.Wait()
		err := check()
		if err == nil {
			return time.Since(began)
		}
		if time.Since(began) >= limit {
			g.Fatalf("after %v: %v", limit, err)
		}
	}
}

// movesDuring runs event, which ends at rest, and returns how many keys another than their first owner has asked for.
func (g *group) movesDuring(event func()) int {
	owners, seen := g.owners(), len(g.srv.Frames())
	event()
	moved := map[string]bool{}
	for _, f := range g.srv.Frames()[seen:] {
		if f.Op == codec.OpAcquire && owners[f.Key] != "" && f.Name != owners[f.Key] {
			moved[f.Key] = true
		}
	}
	return len(moved)
}

// wantNoMove runs event. No worker may ask for another's key, and afterwards each has its keys again.
func (g *group) wantNoMove(event func()) {
	g.Helper()
	before := g.owners()
	moved := g.movesDuring(func() {
		event()
		g.awaitRest(5 * sec)
	})
	if moved > 0 {
		g.Errorf("other workers have asked for %d keys, want none", moved)
	}
	if after := g.owners(); !maps.Equal(before, after) {
		g.Errorf("the owners are %v, want %v", after, before)
	}
}
