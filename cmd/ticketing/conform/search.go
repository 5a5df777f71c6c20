package conform

import (
	"io"
	"net"
	"slices"
	"sync/atomic"
	"time"

	"ticketing.example/codec"
)

// slowHandshake is above every client's usual handshake timeout, and below the server's.
const slowHandshake = 6 * time.Second

// searchStepTimeout bounds one step of a leader search. It is below the 8 s from a client's first poll until it
// declares the silent server hung (§2.12), and below the 10 s for which a poll may wait. A timeout per step keeps
// the delays of a slow machine from adding up.
const searchStepTimeout = 7 * time.Second

// searchCases test the leader search: when the leader freezes, a waiting client polls the other addresses to find
// its successor (§2.13). In each case a job, a call of the client's hold API, waits for the key k.
var searchCases = []Case{
	slowSuccessorCase("a waiter does not repeat its handshake with a slow successor",
		slowSuccessor{}),
	slowSuccessorCase("a waiter follows a redirect to a slow successor, and keeps that connection",
		slowSuccessor{followerFirst: true}),
	slowSuccessorCase("a client that gives up an idle connection does not repeat its handshake with a slow successor",
		slowSuccessor{idle: true}),
	slowSuccessorCase("a client that gives up an idle connection follows a redirect to a slow successor",
		slowSuccessor{followerFirst: true, idle: true}),
	{
		Name: "a frozen next address does not keep a client from the successor",
		Rule: "client-rules.md §2.13",
		Why:  "It looks like a node that is busy with handshakes. A client that waits for it can lose a short lease.",
		run: func(r *run) {
			for _, idle := range []bool{false, true} {
				f := r.newFailover()
				_, job := f.freezeLeader(idle, f.frozen(), f.successor(0).addr)
				r.untilWithin(searchStepTimeout, "the client asks another address", func() bool { return f.frozenConns.Load()+f.connections.Load() > 0 })
				r.untilWithin(searchStepTimeout, "the client asks the successor", func() bool { return f.connections.Load() > 0 })
				job.wantWithin(searchStepTimeout, granted)
			}
		},
	},
	{
		Name: "without TLS, two frozen addresses do not keep a client from the next",
		Rule: "client-rules.md §2.13",
		Why:  "A client that begins each round of polls with the same two addresses never asks the third.",
		run: func(r *run) {
			for _, position := range []int{0, 2} { // a client may begin its round anywhere
				f := &failover{r: r}
				others := slices.Insert([]string{f.frozen(), f.frozen()}, position, f.successor(0).addr)
				_, job := f.freezeLeader(false, others...)
				job.wantWithin(3*defaultTimeout, granted)
				if n := f.frozenConnsBeforeSuccessor.Load(); n > 2 {
					r.failSlow("the client opened %d connections to two frozen addresses before it asked the third", n)
				}
			}
		},
	},
	{
		Name: "a poll that is answered after the silent server has recovered changes nothing",
		Rule: "client-rules.md §2.13",
		Why:  "If the address list names a server of another cluster by mistake, both would grant the same key.",
		run: func(r *run) {
			f := r.newFailover()
			leader, network := f.relayedNode()
			slow := &relay{}
			r.closers = append(r.closers, slow.shutDown)
			stranger := f.node(slow.wrap)
			f.open(leader, stranger.addr)
			f.startWaiter(leader)
			slow.paused.Store(true)
			network.paused.Store(true)
			r.until("the client polls", func() bool { return len(slow.openConns()) > 0 })
			network.paused.Store(false)
			r.lock("recovered", defaultParams)
			slow.paused.Store(false)
			time.Sleep(time.Second) // for the poll to be answered
			r.lock("next", defaultParams)
			if stranger.Granted("next") > 0 || leader.Waiting("k") != 1 {
				r.fail("the client has left a server that answers")
			}
		},
	},
}

// slowSuccessor describes a failover to a leader whose handshakes are slow.
type slowSuccessor struct {
	followerFirst bool // the address list has a redirecting follower before the successor
	idle          bool // see freezeLeader
}

func slowSuccessorCase(name string, setup slowSuccessor) Case {
	return Case{
		Name: name,
		Rule: "client-rules.md §2.13",
		Why:  "All clients of a lost leader shake hands at once. If each opens many connections, none is served in time.",
		run: func(r *run) {
			f := r.newFailover()
			successor := f.successor(slowHandshake)
			first, second := successor.addr, f.follower(successor.addr)
			maxConns := int64(3) // a client may give up the first address once, in case it is frozen
			if setup.followerFirst {
				first, second = second, first
				maxConns = 2
			}
			leader, job := f.freezeLeader(setup.idle, first, second)
			job.wantWithin(3*defaultTimeout, granted)
			if n := f.connections.Load(); n > maxConns { // on a busy machine, a handshake can time out
				r.failSlow("the client opened %d connections to the other nodes, want %d at most", n, maxConns)
			}
			lost, cancel := r.awaitFirst(leader, codec.OpAcquire, "free"), r.awaitFirst(successor, codec.OpCancel, "k")
			if cancel.Channel != lost.Channel {
				r.fail("the silent connection had channel %d, and the cancel came on %d", lost.Channel, cancel.Channel)
			}
		},
	}
}

// failover is a cluster of scripted nodes.
type failover struct {
	r           *run
	ca          testCA
	caFile      string       // empty: the nodes have no TLS
	connections atomic.Int64 // connections accepted by the successor and the follower

	frozenConns                atomic.Int64 // connections accepted by the frozen nodes
	frozenConnsBeforeSuccessor atomic.Int64 // frozenConns at the successor's first connection
}

func (r *run) newFailover() *failover {
	f := &failover{r: r}
	f.ca, f.caFile = r.newCA()
	return f
}

// relayedNode starts a node behind a simulated network that can pause or freeze.
func (f *failover) relayedNode() (*server, *relay) {
	network := &relay{}
	f.r.closers = append(f.r.closers, network.shutDown)
	return f.node(network.wrap), network
}

func (f *failover) node(belowTLS func(net.Conn) net.Conn) *server {
	layers := []func(net.Conn) net.Conn{belowTLS}
	if f.caFile != "" {
		layers = append(layers, f.ca.wrap)
	}
	return f.r.server(layers...)
}

// frozen starts a node that accepts connections and sends nothing, and returns its address.
func (f *failover) frozen() string {
	network := &relay{frozen: true}
	f.r.closers = append(f.r.closers, network.shutDown)
	return f.r.listen(func(conn net.Conn) {
		f.frozenConns.Add(1)
		network.wrap(conn)
	})
}

// successor starts the new leader, which delays each handshake.
func (f *failover) successor(delay time.Duration) *server {
	slow := &relay{}
	return f.node(func(conn net.Conn) net.Conn {
		if f.connections.Load() == 0 {
			f.frozenConnsBeforeSuccessor.Store(f.frozenConns.Load())
		}
		f.connections.Add(1)
		delayed := slow.wrap(conn).(*relayedConn)
		delayed.stallUntil.Store(time.Now().Add(delay).UnixNano())
		return delayed
	})
}

// follower starts a node that answers the first frame with a redirect, and returns its address.
func (f *failover) follower(leader string) string {
	return f.r.listen(func(conn net.Conn) {
		f.connections.Add(1)
		go f.redirect(conn, leader)
	})
}

// redirect serves one connection as a follower does.
func (f *failover) redirect(conn net.Conn, leader string) {
	conn = f.ca.wrap(conn)
	defer conn.Close()
	_ = conn.SetDeadline(time.Now().Add(defaultTimeout))
	_, _ = io.WriteString(conn, "none no_nonce\n")
	_, _ = conn.Read(make([]byte, 1))
	_, _ = conn.Write(codec.AppendMoved(nil, leader))
	_, _ = io.Copy(io.Discard, conn) // a close with unread input would reset the connection
}

// freezeLeader connects a client, and starts a job whose acquire the leader never answers. If idle is set, that
// acquire is the first on an idle connection, which the client gives up without polling other nodes (§8.4).
func (f *failover) freezeLeader(idle bool, others ...string) (leader *server, job *call) {
	leader, network := f.relayedNode()
	f.open(leader, others...)
	if !idle {
		job = f.startWaiter(leader)
		network.freeze()
		return leader, job
	}
	time.Sleep(1500 * time.Millisecond) // idle means over 1 s
	network.freeze()
	return leader, f.r.hold(request{}, 1200, 30)
}

func (f *failover) open(leader *server, others ...string) {
	r := f.r
	r.openLevel2With(request{Addresses: append([]string{leader.addr}, others...), CA: f.caFile})
	r.release(r.lock("free", defaultParams)).want(released)
}

func (f *failover) startWaiter(leader *server) *call {
	leader.Hold("k", time.Hour)
	job := f.r.hold(request{}, 1200, 30)
	f.r.until("the job waits", func() bool { return leader.Waiting("k") == 1 })
	return job
}
