//go:build linux && portable

package whole

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"testing"
	"time"

	"ticketing.example/client"
	"ticketing.example/internal/test/need"
	"ticketing.example/internal/test/seed"
)

// The law of availability (docs/reference/failures.md), for the real client. cluster/sim draws more kinds of faults, and
// membership changes, but has only a model of a client.

const (
	resumeWithin = 10 * sec
	faultLasts   = 60 * sec
)

func TestAvailability(t *testing.T) {
	runs := 60
	if !need.All() {
		runs /= 4
	}
	seed.Each(t, runs, func(t *testing.T, seed uint64) {
		run(t, seed, mix{nodes: 3 + int(seed%3), sync: 3 * ms, maxWaiters: 2048, users: seed%2 == 0, connections: 100, holds: 100, waiters: 100}, (*world).tryLaw)
	})
}

func (w *world) tryLaw() {
	victim := w.leader().node
	if w.intn(5) == 0 {
		victim = pick(w, w.members...)
	}
	healthy := slices.DeleteFunc(slices.Clone(w.members), func(n *node) bool { return n == victim })
	peers := healthy
	if w.intn(2) == 0 { // only a link is faulty
		healthy, peers = w.members, []*node{pick(w, peers...)}
	}

	var jobs sync.WaitGroup
	defer jobs.Wait()
	var callers []*caller
	for _, n := range healthy {
		c := w.newCaller(fmt.Sprint("at-n", n.id), otherUser)
		w.net.Locate(c.host, n.host)
		callers = append(callers, c)
		if w.intn(3) > 0 { // otherwise its first connection meets the fault
			jobs.Go(c.keepLease)
		}
	}
	time.Sleep(sec + w.upTo(10*sec))
	if len(peers) > 1 && w.intn(3) == 0 {
		w.trace("FAULT the disk of n%d hangs", victim.id)
		jobs.Go(func() { stallDisk(w, victim, faultLasts) })
		time.Sleep(w.upTo(3 * sec))
	}
	pick(w, w.delayLinks, w.cutLinks)(victim, peers) // both together can be an exception to the law
	w.trace("FAULT changes no more")
	for _, c := range callers {
		jobs.Go(c.wantGrants)
	}
}

// delayLinks lets delays rise slowly. They may then fall by half.
func (w *world) delayLinks(victim *node, peers []*node) {
	outward, inward := w.upTo(800*ms), w.upTo(800*ms)
	w.trace("FAULT delays of %v and %v on %d links of n%d", outward, inward, len(peers), victim.id)
	for _, tenths := range []time.Duration{1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 10, 10, 10, pick[time.Duration](w, 5, 10)} {
		time.Sleep(300 * ms)
		for _, n := range peers {
			w.net.SetDelay(victim.host, n.host, outward*tenths/10)
			w.net.SetDelay(n.host, victim.host, inward*tenths/10)
		}
	}
}

func (w *world) cutLinks(victim *node, peers []*node) {
	for range 1 + w.intn(len(peers)) {
		n := pick(w, peers...)
		w.trace("FAULT n%d and n%d are cut", victim.id, n.id)
		w.net.Cut(victim.host, n.host, faultLasts)
	}
}

func (c *caller) keepLease() {
	_ = c.Hold(context.Background(), c.w.newKey("own/"), func(held context.Context, _ *client.Ticket) error {
		select {
		case <-held.Done():
			c.w.wrong("%s has lost its lease: %v", c.name, context.Cause(held))
		case <-time.After(faultLasts):
		}
		return nil
	})
}

// wantGrants takes free keys, one after another.
func (c *caller) wantGrants() {
	for end := time.Now().Add(faultLasts / 2); time.Now().Before(end); time.Sleep(sec) {
		asked, granted := time.Now(), false
		err := c.Hold(context.Background(), c.w.newKey("own/"), func(context.Context, *client.Ticket) error {
			granted = time.Since(asked) <= resumeWithin
			return nil
		}, client.Wait(2*resumeWithin))
		if !granted {
			c.w.wrong("%s has had no grant for %v: %v", c.name, time.Since(asked), err)
		}
	}
}
