//go:build linux && portable

package whole

import (
	"context"
	"fmt"
	"io"
	"testing"
	"time"

	"ticketing.example/client"
	"ticketing.example/codec"
	"ticketing.example/internal/test/need"
	"ticketing.example/internal/test/simnet"
)

// These tests are about a grant whose predecessor was stored on a single node's disk.

// slowWrite is a write of STATE_DIR if each of its two successive syncs takes 1.6 s.
const slowWrite = 3200 * ms

// holdKind is a way to hold the key own/k.
type holdKind struct {
	name     string
	isPool   bool
	otherKey bool // it is a set, whose first key is its holder's own
	options  []client.Option
}

var holdKinds = []holdKind{
	{name: "lock"},
	{name: "set", otherKey: true},
	{name: "reader", options: []client.Option{client.Shared()}},
	{name: "semaphore", isPool: true, options: []client.Option{client.Limit(2)}},
	{name: "slot", isPool: true, options: []client.Option{client.Slots(2)}},
}

func (k holdKind) keysOf(c *caller) []string {
	if k.otherKey {
		return []string{"own/" + c.name, "own/k"}
	}
	return []string{"own/k"}
}

// store takes a hold, and keeps it for longer than the pause would cover.
func (c *caller) store(kind holdKind, keep time.Duration) (ticket *client.Ticket) {
	must(c.HoldSet(context.Background(), kind.keysOf(c), func(ctx context.Context, t *client.Ticket) error {
		ticket = t
		return t.Keep(ctx, keep)
	}, kind.options...))
	return ticket
}

// Two readers are no pair, because neither waits for the other.
func TestSuccessorOfAStoredHoldSurvivesACrashOfTheHost(t *testing.T) {
	endings := map[string]func(w *world, old *client.Ticket){
		"release": func(_ *world, old *client.Ticket) { _ = old.Release(context.Background()) }, // the crash may take its answer
		"expiry":  func(*world, *client.Ticket) {},
		"free": func(w *world, old *client.Ticket) {
			p := w.leader()
			_, _ = p.srv.Free(p.alive, "own/k", old.Token())
		},
	}
	writes := []time.Duration{slowWrite}
	if need.All() {
		writes = append(writes, 20*ms, 1600*ms)
	}
	var seed uint64 // it chooses the number of shards
	for _, old := range holdKinds {
		for _, next := range holdKinds {
			if old.name == "reader" && next.name == "reader" {
				continue
			}
			seed++
			for ending, end := range endings {
				for _, write := range writes {
					t.Run(fmt.Sprintf("%s to %s by %s with writes of %v", old.name, next.name, ending, write), func(t *testing.T) {
						run(t, seed, singleNode, func(w *world) { w.crashAfterHandover(old, next, write, end) })
					})
				}
			}
		}
	}
}

var singleNode = mix{nodes: 1, stateDir: true, sync: ms, maxWaiters: 2048}

func (w *world) crashAfterHandover(old, next holdKind, write time.Duration, end func(*world, *client.Ticket)) {
	first, successor, n := w.newCaller("a", otherUser), w.newCaller("b", otherUser), w.members[0]
	ticket := first.store(old, 40*sec)
	if old.isPool && next.isPool {
		first.store(old, longestKeep)
	}
	w.leastSync.Store(int64(write))
	time.AfterFunc(sec, func() { end(w, ticket) })
	asked := time.Now()
	err := successor.HoldSet(context.Background(), next.keysOf(successor), func(held context.Context, _ *client.Ticket) error {
		if time.Since(asked) < sec {
			w.wrong("the script has missed its case: the successor has not waited")
		}
		crashNode(w, n, ms)
		select {
		case <-held.Done():
		case <-time.After(60 * sec):
		}
		return held.Err()
	}, append(next.options, client.Wait(100*sec))...)
	if err != nil {
		w.wrong("the successor has failed: %v", err)
	}
}

func TestALeaseStartsWhenItsGrantLeaves(t *testing.T) {
	onRawClients(t, func(w *world, dial func() *rawClient) {
		holder, waiters := dial(), []*rawClient{dial(), dial(), dial(), dial()}
		token := holder.store("k")
		for _, c := range waiters {
			c.queue("k", 1)
		}
		w.leastSync.Store(int64(slowWrite))
		released := holder.release("k", token)
		for i, c := range waiters {
			c.awaitAfter(codec.OpGranted, released, slowWrite+time.Duration(i)*sec)
		}
	})
}

func TestALeaseThatWaitsForItsPauseStartsWhenItsGrantLeaves(t *testing.T) {
	script(t, func(*mix) {}, func(w *world) {
		const lease = 40 * sec
		w.leastSync.Store(int64(slowWrite))
		_, err := w.newCaller("c", otherUser).Acquire(context.Background(), "own/k", 0, client.Lease(lease))
		must(err)
		lock, _, _, _ := w.leader().srv.Lock(context.Background(), "own/k", 0)
		if left := time.Until(lock.Ends); left > lease || left < lease-60*ms {
			w.wrong("the server's lease has %v left, want %v", left, lease)
		}
	})
}

func TestHowLongAGrantWaitsForItsPredecessor(t *testing.T) {
	for name, c := range map[string]struct {
		prepare func(w *world, other *rawClient)
		want    time.Duration
	}{
		"one write": {func(w *world, _ *rawClient) { w.leastSync.Store(int64(slowWrite)) }, slowWrite},
		"behind another write": {func(w *world, other *rawClient) {
			token := other.store("other")
			w.leastSync.Store(int64(slowWrite))
			other.release("other", token)
			time.Sleep(100 * ms)
		}, 4 * sec},
		"a disk that hangs": {func(w *world, _ *rawClient) { w.members[0].stalledUntil.Store(int64(w.now().Add(30 * sec))) }, 4 * sec},
		"a write that fails": {func(w *world, _ *rawClient) {
			w.leastSync.Store(int64(sec))
			w.members[0].failsUntil.Store(int64(w.now().Add(30 * sec)))
		}, sec},
		"a disk that has failed": {func(w *world, other *rawClient) {
			token := other.store("other")
			w.leastSync.Store(int64(sec))
			w.members[0].failsUntil.Store(int64(w.now().Add(30 * sec)))
			other.release("other", token)
			other.await(codec.OpReleased)
		}, 0},
	} {
		for acquire, isQueued := range map[string]bool{"a waiter": true, "a try-lock": false} {
			t.Run(name+"/"+acquire, func(t *testing.T) {
				onRawClients(t, func(w *world, dial func() *rawClient) {
					holder, next := dial(), dial()
					token := holder.store("k")
					if isQueued {
						next.queue("k", 30)
					}
					c.prepare(w, dial())
					released := holder.release("k", token)
					if !isQueued {
						time.Sleep(20 * ms)
						next.send(codec.AppendAcquire(nil, 1, 0, 30, "k"))
					}
					next.awaitAfter(codec.OpGranted, released, c.want)
				})
			})
		}
	}
}

// The hold is no longer stored when it ends, but the disk still has its long lease.
func TestAGrantWaitsForAPredecessorThatHasShortenedItsLease(t *testing.T) {
	onRawClients(t, func(w *world, dial func() *rawClient) {
		holder, next := dial(), dial()
		token := holder.store("k")
		next.queue("k", 30)
		w.leastSync.Store(int64(slowWrite))
		holder.send(codec.AppendExtend(nil, token, 1, "k"))
		next.awaitAfter(codec.OpGranted, time.Now(), slowWrite)
	})
}

func TestAHalfClosedClientGetsTheGrantThatWaits(t *testing.T) {
	onRawClients(t, func(w *world, dial func() *rawClient) {
		holder, next := dial(), dial()
		token := holder.store("k")
		next.queue("k", 30)
		w.leastSync.Store(int64(slowWrite))
		released := holder.release("k", token)
		time.Sleep(sec)
		must(next.Conn.(interface{ CloseWrite() error }).CloseWrite())
		next.awaitAfter(codec.OpGranted, released, slowWrite)
		if _, err := next.Read(make([]byte, 1)); err != io.EOF || time.Since(released) > slowWrite+sec {
			w.wrong("after %v, the connection ends with %v, want EOF at once", time.Since(released), err)
		}
		holder.await(codec.OpReleased)
		holder.send(codec.AppendAcquire(nil, 1, 0, 30, "k"))
		holder.await(codec.OpTimeout)
	})
}

func TestAGrantThatWaitsIsReleasedIfItsConnectionBreaks(t *testing.T) {
	onRawClients(t, func(w *world, dial func() *rawClient) {
		holder, gone, next := dial(), dial(), dial()
		token := holder.store("k")
		gone.queue("k", 30)
		next.queue("k", 30)
		w.leastSync.Store(int64(slowWrite))
		released := holder.release("k", token)
		time.Sleep(sec)
		gone.Conn.(*simnet.Conn).ResetBoth()
		next.awaitAfter(codec.OpGranted, released, slowWrite)
	})
}

// The client counts its lease from that probe (client rules §2.11), so the lease must start later.
func TestAProbePassesTheGrantThatWaits(t *testing.T) {
	onRawClients(t, func(w *world, dial func() *rawClient) {
		holder, next, last := dial(), dial(), dial()
		token := holder.store("k")
		next.queue("k", 2)
		last.queue("k", 30)
		w.leastSync.Store(int64(slowWrite))
		holder.release("k", token)
		time.Sleep(slowWrite - 100*ms)
		probed := next.release("k", 0)
		next.awaitAfter(codec.OpNotHeld, probed, 0)
		next.await(codec.OpGranted)
		last.awaitAfter(codec.OpGranted, probed, 100*ms+2*sec)
	})
}

func TestOperatorsSeeAGrantThatWaits(t *testing.T) {
	onRawClients(t, func(w *world, dial func() *rawClient) {
		holder, next := dial(), dial().hello()
		token := holder.store("k")
		next.send(codec.AppendAcquireWith(nil, 1, 200, 30, 1, "a k"))
		w.leastSync.Store(int64(slowWrite))
		holder.release("k", token)
		time.Sleep(sec)
		for _, key := range []string{"a", "k"} {
			lock, _, _, _ := w.leader().srv.Lock(context.Background(), key, 0)
			if left := time.Until(lock.Ends); lock.Token != token+1 || (left-30*sec).Abs() > 60*ms {
				w.wrong("%s has the token %d and %v left, want %d and its whole lease", key, lock.Token, left, token+1)
			}
		}
		next.await(codec.OpGranted)
	})
}

// Its token would reach one client as the key goes to another.
func TestAGrantThatHasEndedDoesNotLeave(t *testing.T) {
	onRawClients(t, func(w *world, dial func() *rawClient) {
		holder, freed, next := dial(), dial(), dial()
		token := holder.store("k")
		freed.queue("k", 30)
		next.queue("k", 30)
		w.leastSync.Store(int64(slowWrite))
		holder.release("k", token)
		time.Sleep(sec)
		if ok, err := w.leader().srv.Free(context.Background(), "k", token+1); !ok {
			w.wrong("the script has missed its case: the grant is not freed: %v", err)
		}
		freed.await(codec.OpBusy)
		next.await(codec.OpGranted)
	})
}

// More grants wait on the connection than it may have requests in flight, and so many probes or cancels follow them.
func TestNoOtherRequestWaitsForAStoredPredecessor(t *testing.T) {
	followers := map[string]func(key string) []byte{
		"probes":  func(key string) []byte { return codec.AppendRelease(nil, 0, key) },
		"cancels": func(key string) []byte { return codec.AppendCancel(nil, 1, key) },
	}
	for acquires, wait := range map[string]uint8{"waiters": 200, "try-locks": 0} {
		for name, follower := range followers {
			t.Run(acquires+" and "+name, func(t *testing.T) {
				onRawClients(t, func(w *world, dial func() *rawClient) { w.passWaitingGrants(dial, wait, follower) })
			})
		}
	}
}

func (w *world) passWaitingGrants(dial func() *rawClient, wait uint8, follower func(key string) []byte) {
	holders, ordinary, c := []*rawClient{dial(), dial()}, dial(), dial().hello()
	tokens := make([]uint64, 300)
	for i := range tokens {
		tokens[i] = holders[0].store(fmt.Sprint(i))
	}
	token := ordinary.take("ordinary")
	c.queue("ordinary", 30)
	w.leastSync.Store(int64(slowWrite))
	steps := []func(i int, key string){
		func(i int, key string) { holders[i%2].release(key, tokens[i]) },
		func(_ int, key string) { c.send(codec.AppendAcquire(nil, 1, wait, 30, key)) },
		func(_ int, key string) { c.send(follower(key)) },
	}
	if wait > 0 {
		steps[0], steps[1] = steps[1], steps[0]
	}
	for _, step := range steps {
		for i := range tokens {
			step(i, fmt.Sprint(i))
		}
		time.Sleep(100 * ms)
	}
	isProbe := codec.Op(follower("k")[0]) == codec.OpRelease
	for range tokens {
		if isProbe {
			c.await(codec.OpNotHeld)
		} else { // the cancel ends the hold, so its grant is refused
			c.await(codec.OpBusy)
			c.await(codec.OpCancelled)
		}
	}
	c.awaitAfter(codec.OpGranted, ordinary.release("ordinary", token), 0)
	c.send(codec.AppendAcquire(nil, 1, 0, 30, "free"))
	c.awaitAfter(codec.OpGranted, time.Now(), 0)
}

// No client knows the token of a grant that has not left, so its hold would block the key for nothing.
func TestAKillRestoresNoGrantThatWaits(t *testing.T) {
	for _, hasLeft := range []bool{false, true} {
		onRawClients(t, func(w *world, dial func() *rawClient) {
			holder, next, n := dial(), dial(), w.members[0]
			token := holder.store("k")
			next.queue("k", 30)
			w.leastSync.Store(int64(slowWrite))
			holder.release("k", token)
			time.Sleep(sec)
			var want uint64
			if hasLeft {
				want = next.await(codec.OpGranted)
			}
			w.leastSync.Store(0)
			killNode(w, n, ms)
			lock, _, _, _ := w.leader().srv.Lock(context.Background(), "k", 0)
			if lock.Token != want {
				w.wrong("the key has the token %d, want %d", lock.Token, want)
			}
			if left := time.Until(lock.Ends); hasLeft && (left-30*sec).Abs() > 100*ms {
				w.wrong("the restored lease has %v left, want 30s", left)
			}
		})
	}
}

// A waiter counts its lease from its last probe, and a try-lock from its request.
func TestAShortLeaseOrWaitSurvivesASlowPredecessor(t *testing.T) {
	callers := map[string]func(w *world, keys []string, lease, wait time.Duration) error{
		"Hold": func(w *world, keys []string, lease, wait time.Duration) error {
			return w.newCaller("b", otherUser).HoldSet(context.Background(), keys, func(held context.Context, _ *client.Ticket) error {
				time.Sleep(2 * lease)
				return held.Err()
			}, client.Lease(lease), client.Wait(wait))
		},
		"Acquire": func(w *world, keys []string, lease, wait time.Duration) error {
			_, err := w.newCaller("b", otherUser).AcquireSet(context.Background(), keys, lease/3, client.Lease(lease), client.Wait(wait))
			return err
		},
		"HTTP": func(w *world, keys []string, lease, wait time.Duration) error {
			asked := time.Now()
			r, err := w.members[0].post(context.Background(), otherUser, "acquire", request{Keys: keys, Lease: int(lease / sec), Wait: int(wait / sec)})
			if left := r.valid() - time.Since(asked); err == nil && left < lease/3 {
				return fmt.Errorf("%v is left of the lease, want about half or more", left)
			}
			return err
		},
	}
	m := singleNode
	m.http = true
	for name, call := range callers {
		for _, keys := range [][]string{{"own/k"}, {"own/a", "own/k"}} {
			for _, lease := range []time.Duration{sec, 5 * sec} {
				for _, wait := range []time.Duration{0, 2 * sec, 30 * sec} {
					t.Run(fmt.Sprintf("%s of %v with a lease of %v and a wait of %v", name, keys, lease, wait), func(t *testing.T) {
						run(t, 1, m, func(w *world) {
							ticket := w.newCaller("a", otherUser).store(holdKinds[0], longestKeep)
							w.leastSync.Store(int64(6 * sec))
							go func() { _ = ticket.Release(context.Background()) }()
							time.Sleep(100 * ms)
							if err := call(w, keys, lease, wait); err != nil {
								w.wrong("%v", err)
							}
						})
					})
				}
			}
		}
	}
}

func TestAGrantLeavesBeforeItsClientGivesUp(t *testing.T) {
	for name, c := range map[string]struct {
		lease        uint8
		wait, queued time.Duration // queued is the part of the wait before the release
		want         time.Duration // after the release
	}{
		"a try-lock with a short lease": {lease: 4, want: 2 * sec},
		"a try-lock with a longer one":  {lease: 7, want: slowWrite},
		"a short wait":                  {lease: 1, wait: 2 * sec, want: 1500 * ms},
		"a longer wait":                 {lease: 1, wait: 5 * sec, want: slowWrite},
		"the end of a wait":             {lease: 1, wait: 10 * sec, queued: 8 * sec, want: 1500 * ms},
		"the middle of a wait":          {lease: 1, wait: 10 * sec, queued: 5 * sec, want: slowWrite},
	} {
		for _, keys := range []string{"k", "a k"} {
			t.Run(name+"/"+keys, func(t *testing.T) {
				onRawClients(t, func(w *world, dial func() *rawClient) {
					holder, next := dial(), dial().hello()
					token := holder.store("k")
					w.leastSync.Store(int64(slowWrite))
					acquire := codec.AppendAcquireWith(nil, 1, uint32(c.wait/sec), c.lease, 1, keys)
					time.AfterFunc(20*ms, func() { next.send(acquire) })
					time.Sleep(c.queued)
					next.awaitAfter(codec.OpGranted, holder.release("k", token), c.want)
				})
			})
		}
	}
}

// Only its limit's timer may let a grant leave early, and not the report of an earlier write.
func TestAGrantNearItsDeadlineWaitsForAFastDisk(t *testing.T) {
	onRawClients(t, func(w *world, dial func() *rawClient) {
		const write = 100 * ms
		holder, next := dial(), dial()
		other, token := holder.store("other"), holder.store("k")
		w.leastSync.Store(int64(write))
		next.send(codec.AppendAcquire(nil, 1, 1, 30, "k"))
		time.Sleep(700 * ms)
		begun := holder.release("other", other)
		time.Sleep(10 * ms)
		holder.release("k", token)
		next.awaitAfter(codec.OpGranted, begun, 2*write)
	})
}

func TestAStopDeliversTheGrantThatWaits(t *testing.T) {
	onRawClients(t, func(w *world, dial func() *rawClient) {
		holder, next := dial(), dial()
		token := holder.store("k")
		next.queue("k", 30)
		w.leastSync.Store(int64(500 * ms)) // less than the drain's timeout
		holder.release("k", token)
		time.Sleep(100 * ms)
		w.leader().drain()
		next.await(codec.OpGranted)
		next.await(codec.OpError)
	})
}

// Chance decides whether the stop comes before the grant's write begins.
func TestAStopSavesAGrantOnlyIfItHasLeft(t *testing.T) {
	onRawClients(t, func(w *world, dial func() *rawClient) {
		holder, next := dial(), dial()
		token, other := holder.store("k"), holder.store("other")
		next.queue("k", 30)
		w.leastSync.Store(int64(1500 * ms)) // more than the drain's timeout
		holder.release("other", other)
		time.Sleep(20 * ms)
		holder.release("k", token)
		time.Sleep(20 * ms)
		received := make(chan []byte)
		go func() {
			all, _ := io.ReadAll(next) // the stop may reset the connection
			received <- all
		}()
		restartNode(w, w.members[0], ms)
		var reply codec.Reply
		_, err := codec.ParseReply(<-received, &reply)
		must(err)
		if lock, _, _, _ := w.leader().srv.Lock(context.Background(), "k", 0); lock.Token != reply.Token {
			w.wrong("the key has the token %d, and the client %d", lock.Token, reply.Token)
		}
	})
}

func TestEachGrantHasItsOwnLimit(t *testing.T) {
	onRawClients(t, func(w *world, dial func() *rawClient) {
		holder, patient, hasty := dial(), dial().hello(), dial().hello()
		token := holder.store("k")
		readers := func(wait uint32) []byte { return codec.AppendAcquireWith(nil, 1, wait, 2, codec.LimitShared, "k") }
		patient.send(readers(200))
		w.leastSync.Store(int64(slowWrite))
		released := holder.release("k", token)
		time.Sleep(sec)
		hasty.send(readers(0))
		hasty.awaitAfter(codec.OpGranted, released, 2*sec)
		patient.awaitAfter(codec.OpGranted, released, slowWrite)
	})
}
