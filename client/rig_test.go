package client_test

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"ticketing.example/client"
	"ticketing.example/client/scripted"
)

// This file has the rig of most tests: a client and two scripted servers, in virtual time. The numbers in a test's
// name, as in TestClient_2_7_..., are the section of docs/reference/client-rules.md that it checks.

const (
	ms  = time.Millisecond
	sec = time.Second
)

// rig is a client and two scripted servers on an in-memory network. A server behaves like a real one, unless the test
// scripts its replies.
type rig struct {
	*testing.T
	ctx    context.Context
	srv    *scripted.Server // at a:1, the client's configured address
	srvB   *scripted.Server // at b:1
	client *client.Client
	start  time.Time

	servers scripted.Network // both servers, by address
}

// inVirtualTime runs f in a synctest bubble, with a client that has at most one session, to a:1. change may edit its
// Config, or be nil. Afterwards everything is closed, and synctest fails the test if a goroutine is left.
func inVirtualTime(t *testing.T, change func(*client.Config), f func(r *rig)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		servers := scripted.Network{"a:1": scripted.New(), "b:1": scripted.New()}
		defer servers.Close()
		cfg := client.Config{Addrs: []string{"a:1"}, Sessions: 1, DialContext: servers.DialContext}
		if change != nil {
			change(&cfg)
		}
		c, err := client.New(cfg)
		if err != nil {
			t.Fatal(err)
		}
		defer c.Close()
		f(&rig{T: t, ctx: t.Context(), srv: servers["a:1"], srvB: servers["b:1"], client: c,
			start: time.Now(), servers: servers})
	})
}

// testSecret is the secret that withSecret configures.
var testSecret = []byte("a secret")

// withSecret gives the client testSecret. It does not change the servers.
func withSecret(cfg *client.Config) { cfg.Secret = testSecret }

// newSecondClient returns another client of a:1. The caller must close it.
func (r *rig) newSecondClient() *client.Client {
	c, err := client.New(client.Config{Addrs: []string{"a:1"}, Sessions: 1, DialContext: r.servers.DialContext})
	if err != nil {
		r.Fatal(err)
	}
	return c
}

// elapsed returns the virtual time since the rig's start.
func (r *rig) elapsed() time.Duration { return time.Since(r.start) }

// sleepUntil sleeps until d after the rig's start, and then waits until all other goroutines are blocked. So
// sleepUntil(0) only lets them run.
func (r *rig) sleepUntil(d time.Duration) {
	time.Sleep(d - time.Since(r.start))
	synctest.Wait()
}

// callResult is the outcome of an acquire or a release.
type callResult struct {
	ticket     *client.Ticket
	err        error
	returnedAt time.Duration // since the rig's start
}

// acquire calls Acquire with no minimum work budget, and returns its outcome.
func (r *rig) acquire(ctx context.Context, key string, opts ...client.Option) callResult {
	ticket, err := r.client.Acquire(ctx, key, 0, opts...)
	if (ticket == nil) == (err == nil) {
		r.Errorf("a ticket and an error exclude each other: %v, %v", ticket, err)
	}
	return callResult{ticket, err, time.Since(r.start)}
}

// mustAcquire acquires a key, and fails the test on an error.
func (r *rig) mustAcquire(key string, opts ...client.Option) *client.Ticket {
	r.Helper()
	res := r.acquire(r.ctx, key, opts...)
	if res.err != nil {
		r.Fatalf("acquire %s: %v", key, res.err)
	}
	return res.ticket
}

// startAcquire runs acquire on a new goroutine.
func (r *rig) startAcquire(ctx context.Context, key string, opts ...client.Option) <-chan callResult {
	ch := make(chan callResult, 1)
	go func() { ch <- r.acquire(ctx, key, opts...) }()
	return ch
}

// startRelease runs Ticket.Release on a new goroutine.
func (r *rig) startRelease(ctx context.Context, ticket *client.Ticket) <-chan callResult {
	ch := make(chan callResult, 1)
	go func() { ch <- callResult{err: ticket.Release(ctx), returnedAt: r.elapsed()} }()
	return ch
}

// noWork is work for Hold or Lead that succeeds at once.
func noWork(context.Context, *client.Ticket) error { return nil }
