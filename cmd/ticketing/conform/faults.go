package conform

import (
	"math"
	"net"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"ticketing.example/client/scripted"
	"ticketing.example/codec"
)

// faultCases stall, drop or refuse single connections (see relay). No holder may lose its lock, and no waiter its
// queue position.
//
// A "full" server is at its connection limit. The client call "hold" repeats a lost acquire, unlike a "plain" wait.
var faultCases = []Case{
	{
		Name: "the only connection that a server allows is used again after a late reply",
		Rule: "client-rules.md §3.4",
		Why:  "A waiter keeps it open, so the server refuses another. No renewal could be sent, and the lock would be lost.",
		run: func(r *run) {
			s, network := r.serveRelayed()
			holder, other := r.lock("k", defaultParams), r.lock("other", defaultParams)
			waiter := r.hold(request{}, 1200, 30)
			r.until("one caller waits", func() bool { return s.Waiting("k") == 1 })
			network.fill()
			network.stall(1500 * time.Millisecond)
			r.release(other).want(released)
			r.release(holder).want(released)
			waiter.want(granted)
			r.wantQueuePositionKept(s.framesForK(codec.OpAcquire)[1:])
		},
	},
	{
		Name: "after a late reply a client returns to one connection, and its waiter keeps its place",
		Rule: "client-rules.md §3.4",
		Why:  "A second one would take the place of another client under max_connections.",
		run: func(r *run) {
			s, network := r.serveRelayed()
			holder, other := r.lock("k", defaultParams), r.lock("other", defaultParams)
			waiter := r.hold(request{}, 1200, 30)
			r.until("one caller waits", func() bool { return s.Waiting("k") == 1 })
			network.stall(1500 * time.Millisecond)
			r.release(other).want(released)
			r.untilOneConnection(network)
			r.release(holder).want(released)
			waiter.want(granted)
			r.wantQueuePositionKept(s.framesForK(codec.OpAcquire)[1:])
		},
	},
	{
		Name: "a connection that replaces a dropped one takes over its channel",
		Rule: "client-rules.md §7.7",
		Why:  "Otherwise the server counts both against max_connections for a minute, and keeps another client out.",
		run: func(r *run) {
			_, network := r.serveRelayed()
			for _, fault := range []func(){network.drop, network.resetClient} {
				holder := r.lock("k", defaultParams)
				fault()
				r.release(holder).want(released)
				r.untilOneConnection(network)
			}
			holder, other := r.lock("k", defaultParams), r.lock("other", defaultParams)
			network.drop()
			first := r.release(holder)
			time.Sleep(700 * time.Millisecond) // the second release is still in flight when the first is resent
			r.release(other).want(released)
			first.want(released)
			r.untilOneConnection(network)
		},
	},
	{
		Name: "a dropped connection is fenced when its last waiter has left, and no second connection stays",
		Rule: "client-rules.md §7.7",
		Why:  "Either would keep another client out under max_connections. Closing the one in use would fail its waiters.",
		run: func(r *run) {
			s, network := r.serveRelayed()
			holder, other := r.lock("k", defaultParams), r.lock("other", defaultParams)
			s.Hold("taken", time.Hour)
			lost := r.acquireFor("taken", acquireParams{wait: 3, lease: 30})
			r.awaitFirst(s, codec.OpAcquire, "taken")
			network.drop()
			r.release(other).want(released)
			waiter := r.acquire("k")
			lost.want(indeterminate)
			r.untilOneConnection(network)
			r.release(holder).want(released)
			waiter.want(granted)
		},
	},
	{
		Name: "hold with a short wait gets a free key after its idle connection was dropped",
		Rule: "client-rules.md §8.4",
		Why:  "A NAT forgets idle connections. A wait of 0 survives that, and a longer one must not do worse.",
		run: func(r *run) {
			_, network := r.serveRelayed()
			for _, wait := range []seconds{30, 1, 2, 8} { // the first one connects
				network.drop()
				r.release(r.holdFreeKey(wait)).want(released)
			}
		},
	},
	{
		Name: "hold with a short wait takes a grant that the disk has delayed",
		Rule: "client-rules.md §8.4",
		Why:  "A wait of 0 has 5 s for its reply, and a longer one must not do worse.",
		run: func(r *run) {
			for _, delay := range []time.Duration{1500 * time.Millisecond, 3 * time.Second} {
				r.serveLevel2().Otherwise(inSequence(codec.OpAcquire, scripted.Honest(), scripted.After(delay, scripted.Honest())))
				r.release(r.holdFreeKey(30)).want(released) // connects
				r.holdFreeKey(1)
			}
		},
	},
	{
		Name: "hold with a short wait fails in time if the server is down",
		Rule: "client-rules.md §8.4",
		Why:  "Only a silent connection justifies more time than the caller has allowed.",
		run: func(r *run) {
			_, network := r.serveRelayed()
			r.release(r.lock("k", defaultParams)).want(released)
			network.shutDown()
			time.Sleep(200 * time.Millisecond)
			r.hold(request{}, 1, 30).wantWithin(4*time.Second, notExecuted, indeterminate)
			r.openLevel2("", unreachable)
			r.hold(request{}, 1, 30).wantWithin(4*time.Second, notExecuted)
		},
	},
	{
		Name: "hold with a short wait does not fail a plain waiter on a slow connection",
		Rule: "client-rules.md §7.7",
		Why:  "A connection that takes over the channel ends the attempts on the old one, and a plain wait has only one.",
		run: func(r *run) {
			s, network := r.serveRelayed()
			holder := r.lock("k", defaultParams)
			waiter := r.acquire("k")
			r.until("one caller waits", func() bool { return s.Waiting("k") == 1 })
			network.stall(3 * time.Second)
			r.hold(request{Keys: []string{"other"}}, 12, 30).wantWithin(12*time.Second+defaultTimeout, granted)
			r.release(holder).want(released)
			waiter.want(granted)
		},
	},
	{
		Name: "an idle client forgets the backoff of an outage",
		Rule: "client-rules.md §4",
		Why:  "Otherwise its next short wait is over before it has reached the server that is up.",
		run: func(r *run) {
			s := r.server()
			var toRefuse atomic.Int64
			toRefuse.Store(math.MaxInt64)
			var addresses []string
			for range 2 {
				addresses = append(addresses, r.listen(func(conn net.Conn) {
					if toRefuse.Add(-1) >= 0 {
						conn.Close()
					} else {
						s.Accept(conn)
					}
				}))
			}
			r.openLevel2("", addresses...)
			r.hold(request{}, 3, 30).want(notExecuted, indeterminate)
			time.Sleep(4 * time.Second)
			toRefuse.Store(8) // eight refusals take about 0.7 s with a reset backoff, otherwise 4 s or more
			r.holdFreeKey(3)
		},
	},
	{
		Name: "a connection that is closed before its hellos are answered names the connection limits",
		Rule: "client-rules.md §4",
		Why:  "A full server gives no reason, and \"closed\" alone looks like a fault of the network.",
		run: func(r *run) {
			_, ca := r.newCA()
			full := r.listen(func(conn net.Conn) { conn.Close() })
			userLimit, network := r.serveRelayed()
			network.fill()
			for _, q := range []request{{Addresses: []string{full}}, {Addresses: []string{full}, CA: ca}, {Addresses: []string{userLimit.addr}}} {
				r.openWith(q)
				for _, c := range []*call{r.acquireFor("k", acquireParams{wait: 2, lease: 30}), r.hold(request{}, 2, 30)} {
					message := c.want(notExecuted, indeterminate).Message
					r.skipUnless(message != "", "message")
					if !strings.Contains(message, "MAX_CONNECTIONS") {
						r.failSlow("%s: the error does not name MAX_CONNECTIONS: %s", c.what, message) // a stalled client may not have dialed yet
					}
				}
			}
		},
	},
	{
		Name: "a load balancer that never finds the leader gets the backoff",
		Rule: "client-rules.md §4",
		Why:  "Only the first redirect to the same address starts the quick rounds, or all clients would keep up that rate.",
		run: func(r *run) {
			s := r.server()
			s.Otherwise(scripted.Moved(s.addr))
			r.open(s.addr)
			r.acquireFor("k", acquireParams{wait: 6, lease: 30}).want(notExecuted)
			if n := len(s.Conns()); n > 55 { // 30 rounds with a short backoff, then two a second at most
				r.fail("the client connected %d times in 6 s, want 55 at most", n)
			}
		},
	},
	{
		Name: "a dropped connection that a full server has evicted delays no cancel",
		Rule: "client-rules.md §7.7",
		Why:  "The server refuses to hand over its channel. A client that insists stalls its waits, and takes the next free place from another client.",
		run: func(r *run) {
			// Connection 1 is dropped with a waiter on it, and the client opens connection 2. The server evicts 1, and
			// is full, so nothing can take over that channel. The waiter's cancel must arrive anyway, and the client
			// must then stop dialing.
			s, network := r.serveRelayed()
			holder, other := r.lock("k", defaultParams), r.lock("other", defaultParams)
			s.Hold("taken", time.Hour)
			lost := r.acquireFor("taken", acquireParams{wait: 3, lease: 30})
			r.awaitFirst(s, codec.OpAcquire, "taken")
			first := network.openConns()[0]
			network.drop()
			r.release(other).want(released)
			network.evict(first)
			network.fill()
			waiter := r.acquire("k")
			lost.want(indeterminate)
			r.awaitFirst(s, codec.OpCancel, "taken")
			before := len(s.Conns())
			time.Sleep(3 * time.Second)
			if n := len(s.Conns()) - before; n > 1 {
				r.fail("the client connected %d more times after the cancel, want once at most", n)
			}
			r.release(holder).want(released)
			waiter.want(granted)
		},
	},
	{
		Name: "the successor of a stalled connection is used again if a full server has evicted that one",
		Rule: "client-rules.md §3.4",
		Why:  "A waiter keeps the successor open, so the server refuses another. No renewal could be sent, and the lock would be lost.",
		run: func(r *run) {
			// Connection 1 has a waiter, and stalls. The client opens connection 2, which gets a waiter too. After the
			// late reply, the server is full, and evicts 1. The holder's release must then use 2.
			const stall = 2500 * time.Millisecond
			s, network := r.serveRelayed()
			holder, other := r.lock("k", defaultParams), r.lock("other", defaultParams)
			s.Hold("taken", time.Hour)
			waiter := r.hold(request{}, 1200, 30)
			r.until("one caller waits", func() bool { return s.Waiting("k") == 1 })
			first, lateReply := network.openConns()[0], time.After(stall+500*time.Millisecond)
			network.stall(stall)
			r.release(other).want(released)
			r.acquireFor("taken", acquireParams{wait: 60, lease: 30})
			r.awaitFirst(s, codec.OpAcquire, "taken")
			<-lateReply
			network.fill()
			network.evict(first)
			r.release(holder).want(released)
			waiter.want(granted)
		},
	},
	{
		Name: "keep waits for the takeover of a broken connection that has a shorter one",
		Rule: "client-rules.md §5.5",
		Why:  "A proxy may still deliver that copy. It would shorten the lease, and the job would run again.",
		run: func(r *run) {
			// Connection 1 is dropped, so a short keep is lost on it, and resent on connection 2, which then gets a
			// waiter. The client sees 1 break, but the server does not. A longer keep must wait until a new connection
			// has taken over the channel of 1.
			s, network := r.serveRelayed()
			s.Hold("taken", time.Hour)
			s.Hold("also-taken", time.Hour)
			j := r.jobOn(s, formHold)
			j.differences = r.openJobs(request{Addresses: []string{s.addr}})
			j.begin(request{}, 30)
			j.checkTicket()
			r.acquireFor("taken", acquireParams{wait: 60, lease: 30}) // a waiter makes the next connection use another channel
			r.awaitFirst(s, codec.OpAcquire, "taken")
			first := network.openConns()[0]
			network.drop()
			j.wantStep(request{Step: stepKeep, Keep: 60}, done)
			r.acquireFor("also-taken", acquireParams{wait: 60, lease: 250})
			r.awaitFirst(s, codec.OpAcquire, "also-taken")
			open := network.openConns()
			inUse := open[len(open)-1]
			network.closeNext(4) // the first takeovers fail
			first.Conn.Close()   // only the client sees the close
			j.wantStep(request{Step: stepKeep, Keep: keepTime}, done)
			if slices.Contains(network.openConns(), first) {
				r.fail("the longer keep has succeeded, but the server may still get the shorter one")
			}
			if silence := time.Duration(inUse.longestSilence.Load()); silence > 2500*time.Millisecond {
				r.failSlow("a connection with a waiter was silent for %v, so a full server would evict it for a takeover", silence)
			}
		},
	},
}

// holdFreeKey requires a hold of the key "k" to be granted.
func (r *run) holdFreeKey(wait seconds) *call {
	c := r.holdTracked(wait)
	c.want(granted)
	return c
}

func (r *run) untilOneConnection(network *relay) {
	r.until("the server counts only the connection in use", func() bool {
		open := network.openConns()
		return len(open) == 1 && !open[0].dropped.Load()
	})
}

// wantQueuePositionKept requires each repeated acquire to state the time waited since the first.
func (r *run) wantQueuePositionKept(attempts []scripted.Frame) {
	for _, f := range attempts[1:] {
		if since := f.At.Sub(attempts[0].At); f.Waited < since-shortestDeadline {
			r.failSlow("a repeated attempt says that it has waited %v, after %v", f.Waited, since)
		}
	}
}
