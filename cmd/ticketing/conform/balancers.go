package conform

import (
	"net"
	"sync/atomic"
	"time"

	"ticketing.example/client/scripted"
)

// balancerCases test a client whose only address may be a load balancer.
var balancerCases = []Case{
	{
		Name: "a client waits for a slow successor at its only address, if another node has named it",
		Rule: "client-rules.md §4.3",
		Why:  "A client that gives up each handshake with a busy leader is never served.",
		run: func(r *run) {
			f := r.newFailover()
			f.moveLeaderToOnlyAddress(slowHandshake, func() bool { return false })
		},
	},
	{
		Name: "a client reaches a slow successor behind a balancer",
		Rule: "client-rules.md §4.3",
		Why:  "A node behind a balancer may be busy, and not frozen.",
		run: func(r *run) {
			f := r.newFailover()
			var picks atomic.Int64
			f.moveLeaderToOnlyAddress(3500*time.Millisecond, func() bool { return picks.Add(1)%2 == 1 })
		},
	},
}

// moveLeaderToOnlyAddress connects a client to a leader that it knows only from a redirect. That leader then
// redirects to the client's only address, where a successor delays each handshake. If
// picksFollower returns true, that address redirects a connection to itself instead. The client must get a lock.
func (f *failover) moveLeaderToOnlyAddress(delay time.Duration, picksFollower func() bool) {
	r := f.r
	leader, successor := f.successor(0), f.successor(0)
	slow := &relay{}
	r.closers = append(r.closers, slow.shutDown)
	var moved atomic.Bool
	only := r.listen(func(conn net.Conn) {
		switch {
		case !moved.Load():
			go f.redirect(conn, leader.addr)
		case picksFollower():
			go f.redirect(conn, conn.LocalAddr().String())
		default:
			delayed := slow.wrap(conn).(*relayedConn)
			delayed.stallUntil.Store(time.Now().Add(delay).UnixNano())
			successor.Accept(f.ca.wrap(delayed))
		}
	})
	leader.Otherwise(scripted.Choose(func(scripted.Frame) scripted.Order {
		if moved.Load() {
			return scripted.Moved(only)
		}
		return scripted.Honest()
	}))
	r.openLevel2With(request{Addresses: []string{only}, CA: f.caFile})
	r.release(r.lock("free", defaultParams)).want(released)
	moved.Store(true)
	r.hold(request{}, 1200, 30).wantWithin(3*defaultTimeout, granted)
}
