//go:build linux && portable

package whole

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"testing"
	"time"

	"ticketing.example/client"
	"ticketing.example/internal/test/chaos/history"
	"ticketing.example/internal/test/simnet"
)

// These tests script one case each, in the same world. Unlike a drawn run, they always fail if it is broken.

// script runs f beside a single node with users, unless adjust says otherwise.
func script(t *testing.T, adjust func(*mix), f func(w *world)) {
	m := mix{nodes: 1, stateDir: true, sync: ms, users: true, holds: 100, waiters: 100, connections: 100, maxWaiters: 2048}
	adjust(&m)
	run(t, 1, m, f)
}

// onEach runs a script on a single node and on a cluster.
func onEach(t *testing.T, connections int, f func(w *world)) {
	for _, nodes := range []int{1, 3} {
		t.Run(fmt.Sprint(nodes, " nodes"), func(t *testing.T) {
			script(t, func(m *mix) { m.nodes, m.stateDir, m.connections = nodes, nodes == 1, connections }, f)
		})
	}
}

// begin starts a Hold whose work takes d, gives it a moment, and returns a function that waits for its success.
func (c *caller) begin(key string, d time.Duration, options ...client.Option) (succeeds func()) {
	ended := make(chan error, 1)
	go func() {
		ended <- c.Hold(context.Background(), key, func(held context.Context, _ *client.Ticket) error {
			select {
			case <-held.Done():
			case <-time.After(d):
			}
			return held.Err()
		}, append([]client.Option{client.Lease(10 * sec), client.Wait(300 * sec)}, options...)...)
	}()
	time.Sleep(200 * ms)
	return func() {
		if err := <-ended; err != nil {
			c.w.wrong("%s: %v", c.name, err)
		}
	}
}

func (c *caller) connections() []*simnet.Conn {
	return slices.DeleteFunc(c.w.net.Open(), func(conn *simnet.Conn) bool { return conn.Name != c.name })
}

func TestHolderReturnsBesideWaitersInAFullQuota(t *testing.T) {
	script(t, func(m *mix) { m.holds = 5 }, func(w *world) {
		holder, others := w.newCaller("holder", otherUser), w.newCaller("others", otherUser)
		jobs := []func(){holder.begin("shared/held", 60*sec)}
		crashNode(w, w.members[0], ms)
		for i := range 6 {
			jobs = append(jobs, others.begin(fmt.Sprint("shared/", i), sec))
		}
		for _, succeeds := range jobs {
			succeeds()
		}
	})
}

// Renewals in the pause after a crash are stored, except near its end, where a new pause would cover them.
// If the disk fails then, a second crash restores the hold with an outdated expiry. The pause must guard the rest.
func TestPauseGuardsAHoldThatIsRestoredWithAnOldExpiry(t *testing.T) {
	const key, lease = "shared/held", 30 * sec
	for _, kind := range []string{"exclusive", "shared", "set"} {
		t.Run(kind, func(t *testing.T) {
			script(t, func(*mix) {}, func(w *world) {
				holder, waiter, n := w.newCaller("holder", otherUser), w.newCaller("waiter", otherUser), w.members[0]
				var ticket *client.Ticket
				var err error
				switch kind {
				case "exclusive":
					ticket, err = holder.Acquire(context.Background(), key, 0, client.Lease(lease), client.AutoExtend(), client.Limit(1))
				case "shared":
					ticket, err = holder.Acquire(context.Background(), key, 0, client.Lease(lease), client.AutoExtend(), client.Shared())
				case "set":
					ticket, err = holder.AcquireSet(context.Background(), []string{"shared/first", key}, 0, client.Lease(lease), client.AutoExtend())
				}
				must(err)
				time.Sleep(sec)
				crashNode(w, n, ms)
				time.Sleep(lease - 1500*ms)
				failDisk(w, n, sec) // during the third renewal
				told := ticket.Deadline()
				holder.Close()
				crashNode(w, n, ms)

				lock, _, held, _ := w.leader().srv.Lock(context.Background(), key, 0)
				if !held || lock.Token != ticket.Token() || !lock.Ends.Before(told) {
					w.wrong("the script has missed its case: the holder was told %v, and the server has %+v", told, lock)
				}
				w.wantLease(&claim{Claim: history.Claim{Key: key}, who: "holder", holds: []uint64{ticket.Token()}}, w.at(told))
				_, err = waiter.Acquire(context.Background(), key, 0, client.Wait(2*lease))
				must(err)
				if early := time.Until(told); early > 0 {
					w.wrong("the waiter was granted the key %v before the holder's lease expires", early)
				}
			})
		})
	}
}

// The disk does not say who has a slot. So a stored holder of a plain permit must not pass for a later holder of one.
func TestSlotSurvivesAPauseBesideAStoredPlainHolder(t *testing.T) {
	for otherGrants := range 2 { // in one case, the next token has the slot's remainder
		script(t, func(*mix) {}, func(w *world) {
			holder, other := w.newCaller("holder", otherUser), w.newCaller("other", otherUser)
			succeeds := holder.begin("shared/pool", 60*sec, client.Slots(2))
			for range otherGrants {
				other.begin("own/any", ms)()
			}
			other.begin("shared/pool", ms, client.Limit(2), client.Keep(longestKeep), client.Wait(0))()
			crashNode(w, w.members[0], ms)
			succeeds()
		})
	}
}

func TestOnlyConnectionIsUsedAgainAfterALateReply(t *testing.T) {
	onEach(t, 1, func(w *world) {
		c, other := w.newCaller("c", tightUser), w.newCaller("other", otherUser)
		jobs := []func(){other.begin("own/awaited", 60*sec), c.begin("own/held", 50*sec), c.begin("own/awaited", ms), c.begin("own/short", 300*ms)}
		c.connections()[0].Stall(1400*ms, false, true)
		for _, succeeds := range jobs {
			succeeds()
		}
	})
}

// The server evicts the stalled connection to admit the next one, but its late replies arrive before its reset.
func TestSuccessorOfAnEvictedConnectionIsUsedAgain(t *testing.T) {
	onEach(t, 1, func(w *world) {
		c, other := w.newCaller("c", tightUser), w.newCaller("other", otherUser)
		jobs := []func(){other.begin("own/awaited", 60*sec), c.begin("own/held", 50*sec), c.begin("own/awaited", ms), c.begin("own/short", 300*ms)}
		stalled := c.connections()[0]
		stalled.Stall(3*sec, false, true)
		time.Sleep(200 * ms) // the release has arrived, and its reply is late
		stalled.Stall(2800*ms, true, true)
		time.Sleep(2 * sec)
		jobs = append(jobs, c.begin("own/awaited", ms))
		for _, succeeds := range jobs {
			succeeds()
		}
	})
}

func TestConnectionThatOnlyFencesIsGivenBack(t *testing.T) {
	onEach(t, 2, func(w *world) {
		a, b, other := w.newCaller("a", tightUser), w.newCaller("b", tightUser), w.newCaller("other", otherUser)
		jobs := []func(){other.begin("own/awaited", 80*sec), a.begin("own/a", 70*sec), b.begin("own/b", 70*sec), a.begin("own/awaited", ms)}
		time.Sleep(2 * sec)
		a.connections()[0].Drop()
		time.Sleep(20 * sec)
		b.connections()[0].ResetBoth()
		w.net.Unplug(b.host, 2*sec)
		for _, succeeds := range jobs {
			succeeds()
		}
	})
}

// The server counts a dropped connection for a minute, unless its successor takes over its channel.
func TestDroppedConnectionKeepsNoOtherClientOut(t *testing.T) {
	onEach(t, 2, func(w *world) {
		a, b := w.newCaller("a", tightUser), w.newCaller("b", tightUser)
		succeeds := a.begin("own/a", 30*sec)
		a.connections()[0].Drop()
		time.Sleep(10 * sec)
		b.begin("own/b", ms, client.Wait(5*sec))()
		succeeds()
	})
}

// A client finds out that an idle connection was dropped when it uses it, which can be long after the server has
// given it up. That costs a lease of 1 s its lock, which the checker must excuse, and a longer lease nothing.
func TestRenewalMeetsAConnectionThatWasDroppedLongAgo(t *testing.T) {
	for lease, wantLoss := range map[time.Duration]bool{sec: true, 10 * sec: false} {
		script(t, func(m *mix) { m.sessions = 2 }, func(w *world) {
			c, other := w.newCaller("c", otherUser), w.newCaller("other", otherUser)
			jobs := []func(){other.begin("own/brief", sec), other.begin("own/busy", simnet.ClientTimeout), c.begin("own/brief", ms)}
			c.begin("own/beside", ms)() // opens a second connection
			w.drop(c.connections()[1])
			time.Sleep(simnet.ClientTimeout - 20*sec)

			err := c.Hold(context.Background(), "own/job", func(held context.Context, _ *client.Ticket) error {
				jobs = append(jobs, c.begin("own/busy", ms)) // waits on the first connection, so renewals take the second
				select {
				case <-held.Done():
					w.judgeLoss(&claim{Claim: history.Claim{Key: "own/job"}, who: "c", lease: lease}, context.Cause(held))
				case <-time.After(15 * sec):
				}
				return held.Err()
			}, client.Lease(lease))
			if (err != nil) != wantLoss {
				w.wrong("with a lease of %v, Hold has returned %v, want a loss: %v", lease, err, wantLoss)
			}
			for _, succeeds := range jobs {
				succeeds()
			}
		})
	}
}

// A full server evicts a dropped connection to admit the next one. While a waiter keeps that one in use,
// the server refuses the third connection that would take over the old channel.
func TestTakeoverOfAnEvictedConnectionIsNotRepeated(t *testing.T) {
	for name, options := range map[string][]client.Option{"release": nil, "keep": {client.Keep(60 * sec), client.Wait(30 * sec)}} {
		t.Run(name, func(t *testing.T) {
			onEach(t, 1, func(w *world) {
				c, other := w.newCaller("c", tightUser), w.newCaller("other", otherUser)
				jobs := []func(){other.begin("own/late", 100*sec), other.begin("own/soon", 20*sec), c.begin("own/soon", ms, client.Wait(40*sec))}
				jobs = append(jobs, c.begin("own/ending", 3*sec, options...))
				time.Sleep(2 * sec)
				c.connections()[0].Drop()
				time.Sleep(5 * sec)
				jobs = append(jobs, c.begin("own/late", ms))
				time.Sleep(20 * sec)
				before := c.Stats().Connects
				for _, succeeds := range jobs {
					succeeds()
				}
				if n := c.Stats().Connects - before; n > 0 {
					w.wrong("the client has connected %d more times", n)
				}
			})
		})
	}
}

// Only the answer to the first hello makes a closed connection a refusal.
func TestTakeoverIsRepeatedIfItsConnectionBreaks(t *testing.T) {
	script(t, func(*mix) {}, func(w *world) {
		c, other := w.newCaller("c", tightUser), w.newCaller("other", otherUser)
		jobs := []func(){other.begin("own/late", 30*sec), c.begin("own/late", ms), c.begin("own/ending", 3*sec)}
		time.Sleep(2 * sec)
		c.connections()[0].Drop()
		time.Sleep(5 * sec)
		before, inUse := c.Stats().Connects, c.connections()
		for end := time.Now().Add(10 * sec); c.Stats().Connects == before && time.Now().Before(end); {
			time.Sleep(ms / 10)
		}
		for _, conn := range c.connections() {
			if !slices.Contains(inUse, conn) {
				conn.ResetBoth()
			}
		}
		for _, succeeds := range jobs {
			succeeds()
		}
		if n := c.Stats().Connects - before; n != 2 {
			w.wrong("the client has tried %d takeovers, want 2", n)
		}
	})
}

// afterEvictedExtension leaves a copy of an extension on an evicted connection. The refused takeover looks like a
// broken connection, so it does not prove that the copy is harmless. The neighbor has the user's other connection.
func afterEvictedExtension(t *testing.T, then func(w *world, c, neighbor *caller, extend func() error)) {
	onEach(t, 2, func(w *world) {
		c, neighbor, other := w.newCaller("c", tightUser), w.newCaller("neighbor", tightUser), w.newCaller("other", otherUser)
		jobs := []func(){other.begin("own/late", 100*sec), c.begin("own/late", ms)}
		neighbor.begin("own/first", ms)()
		ticket, err := c.Acquire(context.Background(), "own/k", 0, client.Lease(200*sec))
		must(err)
		extend := func() error { return c.ExtendWith(context.Background(), []string{"own/k"}, ticket.Token(), 200*sec) }
		c.connections()[0].Drop()
		extended := make(chan error)
		go func() { extended <- extend() }()
		time.Sleep(5 * sec)
		jobs = append(jobs, c.begin("own/late", ms))
		if err := <-extended; !errors.Is(err, client.ErrIndeterminate) {
			w.wrong("an extension with a copy on the evicted connection has ended with %v", err)
		}
		then(w, c, neighbor, extend)
		for _, succeeds := range jobs {
			succeeds()
		}
		c.wantOneConnection()
	})
}

func (c *caller) wantOneConnection() {
	time.Sleep(5 * sec)
	if n := len(c.connections()); n != 1 {
		c.w.wrong("%s has %d connections, want 1", c.name, n)
	}
}

func TestTakeoverIsRetriedOnlyWhileAnExtensionWaits(t *testing.T) {
	afterEvictedExtension(t, func(w *world, c, neighbor *caller, extend func() error) {
		time.Sleep(2 * sec)
		before := c.Stats().Connects
		time.Sleep(10 * sec)
		if stats := c.Stats(); stats.Connects > before || stats.Queued > 0 {
			w.wrong("the client has connected %d more times, and has %d calls queued", stats.Connects-before, stats.Queued)
		}
		neighbor.Close()
		if err := extend(); err != nil {
			w.wrong("the server has room for a takeover, but the next extension has failed: %v", err)
		}
	})
}

func TestConnectionForATakeoverDoesNotStayIfTheExtensionHasGivenUp(t *testing.T) {
	afterEvictedExtension(t, func(_ *world, _, neighbor *caller, _ func() error) {
		neighbor.Close() // while the connector pauses before its last try
	})
}

// After the first stall both connections have a waiter. In the second, the server refuses a third connection.
func TestOneConnectionStaysAfterTwoStalls(t *testing.T) {
	onEach(t, 2, func(w *world) {
		c, other := w.newCaller("c", tightUser), w.newCaller("other", otherUser)
		jobs := []func(){other.begin("own/awaited", 30*sec), c.begin("own/awaited", ms), c.begin("own/short", 300*ms)}
		stalled := c.connections()[0]
		stalled.Stall(2*sec, false, true)
		time.Sleep(1400 * ms)
		jobs = append(jobs, c.begin("own/awaited", ms))
		time.Sleep(5 * sec)
		jobs = append(jobs, c.begin("own/short", 300*ms))
		stalled.Stall(2400*ms, false, true)
		for _, succeeds := range jobs {
			succeeds()
		}
		c.wantOneConnection()
	})
}

func TestEvictedConnectionHoldsBackNoCancelOfABusyClient(t *testing.T) {
	script(t, func(m *mix) { m.connections, m.sessions = 1, 1 }, func(w *world) {
		c, other := w.newCaller("c", tightUser), w.newCaller("other", otherUser)
		jobs := []func(){other.begin("own/late", 60*sec), c.begin("own/late", ms), c.begin("own/ending", 3*sec)}
		time.Sleep(2 * sec)
		c.connections()[0].Drop()
		time.Sleep(5 * sec)
		for range 9 {
			jobs = append(jobs, c.begin("own/late", ms))
		}
		time.Sleep(20 * sec)
		if n := c.Stats().Queued; n > 0 {
			w.wrong("%d calls are still queued", n)
		}
		for _, succeeds := range jobs {
			succeeds()
		}
	})
}

func TestAnyWaitGetsAFreeKeyAfterANATHasDroppedTheConnection(t *testing.T) {
	onEach(t, 1, func(w *world) {
		c := w.newCaller("c", tightUser)
		c.begin("own/first", ms)()
		for _, wait := range []time.Duration{0, 1, 2, 3, 4, 5, 8, 14, 15, 30} {
			time.Sleep(40 * sec)
			c.connections()[0].Drop()
			asked := time.Now()
			c.begin("own/free", ms, client.Wait(wait*sec))()
			if took := time.Since(asked); took > 3*sec {
				w.wrong("with a wait of %v it took %v", wait*sec, took)
			}
		}
	})
}

func TestShortWaitTakesAGrantThatTheDiskHasDelayed(t *testing.T) {
	script(t, func(*mix) {}, func(w *world) {
		w.members[0].stalledUntil.Store(int64(w.now().Add(1500 * ms)))
		w.newCaller("c", otherUser).begin("own/free", ms, client.Wait(sec))()
	})
}

// Each waiting request with a lease of 1 s is probed three times per second.
func TestProbesOfOneTeamHardlyDelayAnother(t *testing.T) {
	script(t, func(m *mix) { m.nodes, m.stateDir, m.http = 3, false, true }, func(w *world) {
		const waits = 2000
		n, holder := w.leader().node, w.newCaller("holder", floodUser)
		var all sync.WaitGroup
		for i := range waits {
			all.Go(func() {
				_, err := holder.Acquire(context.Background(), fmt.Sprint("flood/", i), 0, client.Lease(250*sec))
				must(err)
			})
		}
		all.Wait()
		renewal := request{Keys: []string{"own/k"}, Lease: 250}
		granted, err := n.post(context.Background(), otherUser, "acquire", renewal)
		must(err)
		renewal.Token = granted.Token
		median := func() time.Duration {
			var times []time.Duration
			for range 9 {
				time.Sleep(w.upTo(100 * ms))
				asked := time.Now()
				_, err := n.post(context.Background(), otherUser, "extend", renewal)
				must(err)
				times = append(times, time.Since(asked))
			}
			slices.Sort(times)
			return times[len(times)/2]
		}
		w.leastSync.Store(int64(100 * ms))
		idle := median()
		ctx, stop := context.WithCancel(context.Background())
		for i := range waits {
			all.Go(func() {
				_, err := n.post(ctx, floodUser, "acquire", request{Keys: []string{fmt.Sprint("flood/", i)}, Lease: 1, Wait: 200})
				if ctx.Err() == nil {
					w.wrong("a wait has ended: %v", err)
				}
			})
		}
		all.Go(func() { // so that the disk is busy
			for ctx.Err() == nil {
				_, _ = holder.Acquire(ctx, w.newKey("flood/busy"), 0, client.Lease(sec))
			}
		})
		for w.used("waiters") < waits && !w.t.Failed() {
			time.Sleep(sec)
		}
		time.Sleep(2 * sec)
		if busy := median(); busy > 3*idle {
			w.wrong("a renewal takes %v beside the waits, and %v without", busy, idle)
		} else {
			w.t.Logf("a renewal takes %v beside the waits, and %v without", busy, idle)
		}
		stop()
		all.Wait()
	})
}

// The key becomes free just before the wait ends, and its grant is committed just after.
func TestHTTPGrantCommitsAfterItsWait(t *testing.T) {
	script(t, func(m *mix) { m.nodes, m.stateDir, m.http, m.leases = 3, false, true, []time.Duration{sec} }, func(w *world) {
		const key, wait = "shared/late", 5 * sec
		ctx := context.Background()
		held, err := w.newCaller("holder", otherUser).Acquire(ctx, key, wait)
		if err != nil {
			w.wrong("%v", err)
			return
		}
		w.leastSync.Store(int64(100 * ms))
		time.AfterFunc(wait-50*ms, func() { held.Release(ctx) })
		asked := w.now()
		reply, err := w.members[0].post(ctx, otherUser, "acquire", request{Keys: []string{key}, Lease: 30, Wait: int(wait / sec)})
		if reply.Code != "indeterminate" {
			w.wrong("the late grant gives %q: %v", reply.Code, err)
		}
		w.judgeHTTPWait(job{claim: w.newClaim("http", key), wait: wait}, asked, reply.Code, err)
		w.newCaller("next", otherUser).begin(key, 0, client.Wait(sec))()
	})
}
