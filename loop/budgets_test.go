package loop

import (
	"bytes"
	"fmt"
	"testing"
	"time"

	"ticketing.example/auth"
	"ticketing.example/codec"
	"ticketing.example/internal/config/access"
)

// The users' limits for acquires are below the levels at which the server's admission reopens (75 %) and closes (90 %).
// Their threshold for a first release is the whole lane.
func TestUserBudgetsFitTheServerBudgets(t *testing.T) {
	b := startServer(t, nil).budgets
	acquires, releases := budgetThresholds[acquirePermit], budgetThresholds[releasePermit]
	limit := b.Acquires.Limit()
	if acquires.furtherPermits*4 >= limit*3 {
		t.Errorf("the threshold for further acquires is %d, want below 75%% of the server's %d", acquires.furtherPermits, limit)
	}
	if acquires.firstPermit*10 >= limit*9 {
		t.Errorf("the threshold for a first acquire is %d, want below 90%% of the server's %d", acquires.firstPermit, limit)
	}
	if releases.firstPermit != b.Releases.Limit() {
		t.Errorf("the threshold for a first release is %d, want the server's whole %d", releases.firstPermit, b.Releases.Limit())
	}
}

func TestManyBusyUsersLeaveRoomAndAreAllServed(t *testing.T) {
	var users []string
	for i := range 30 {
		users = append(users, fmt.Sprint("u", i))
	}
	srv, log := startLeader(t, 3, func(c *Config) { c.Access, c.Logger = newPolicy(t, "", users...), nil })
	defer log.confirmFromNowOn()
	var busy []*testClient
	for _, user := range append(users[1:], "admin") {
		p := logInLevel2(t, srv, user)
		p.exchange(bytes.Repeat(codec.AppendRelease(nil, 1, "shared/"+user), 600))
		busy = append(busy, p)
		awaitAllSessionsPaused(t, srv)
	}
	before, last := srv.budgets.Releases.Used(), logInLevel2(t, srv, users[0])
	last.sendRelease(1, "shared/k")
	awaitTrue(t, "the last user has a place", func() bool { return srv.budgets.Releases.Used() == before+1 })
	log.confirmFromNowOn()
	for _, p := range busy {
		for range 600 {
			p.wantReply(codec.OpNotHeld)
		}
	}
	awaitNoPermitsInUse(t, srv)
}

func TestConnectionsOfAUserAreServedRoundRobin(t *testing.T) {
	srv, log := startLeader(t, 1, withUsersAAndB(t, ""))
	defer log.confirmFromNowOn()
	for range 10 {
		logInLevel2(t, srv, "a").exchange(bytes.Repeat(codec.AppendRelease(nil, 1, "a/k"), maxDue+1))
		awaitAllSessionsPaused(t, srv)
	}
	late := logInLevel2(t, srv, "a")
	late.sendRelease(1, "a/k")
	awaitAllSessionsPaused(t, srv)
	l := srv.loops[0]
	log.confirmSubmitted()
	awaitTrue(t, "it is in the next commit", func() bool { return runOnLoop(l, func() bool { return l.slots[10].session.inFlight == 1 }) })
}

// Clients with AUTH_SECRET ("admin") get "busy" once they have closed the admission. A user's acquire is still granted.
func TestClientsWithoutAUserStillGetBusy(t *testing.T) {
	srv, log := startLeader(t, 1, withUsersAAndB(t, ""))
	defer log.confirmFromNowOn()
	for range 15 {
		logInLevel2(t, srv, "admin").exchange(bytes.Repeat(acquireFrame(1, 0, 1, "k"), maxDue))
	}
	awaitTrue(t, "admission closes", func() bool { return !srv.budgets.Acquires.Open(srv.clock()) })
	logInLevel2(t, srv, "admin").exchange(acquireFrame(1, 0, 1, "k"), codec.OpBusy)
	b := logInLevel2(t, srv, "b")
	b.exchange(acquireFrame(1, 0, 1, "b/k"))
	b.wantNoReplyYet(srv)
	log.confirmFromNowOn()
	b.wantReply(codec.OpGranted)
	awaitNoPermitsInUse(t, srv)
}

// Some of the connections hold permits when they are reset, and the others wait for one.
func TestResetConnectionsReturnTheirPermitsAndSlots(t *testing.T) {
	srv, log := startLeader(t, 3, withUsersAAndB(t, ""))
	defer log.confirmFromNowOn()
	var all []*testClient
	for _, request := range [][]byte{acquireFrame(1, 0, 1, "a/k"), codec.AppendRelease(nil, 1, "a/k")} {
		for range 8 {
			p := logInLevel2(t, srv, "a")
			p.exchange(bytes.Repeat(request, maxDue+1))
			all = append(all, p)
			awaitAllSessionsPaused(t, srv)
		}
	}
	for _, p := range all {
		p.reset()
	}
	awaitTrue(t, "they have gone", func() bool { return srv.live.Load() == 0 })
	log.confirmFromNowOn()
	awaitNoPermitsInUse(t, srv)
	for _, l := range srv.loops {
		if lost := runOnLoop(l, func() int { return len(l.slots) - len(l.freeSlots) }); lost != 0 {
			t.Errorf("%d slots of loop %d are not free", lost, l.idx)
		}
	}
}

func TestLostLeadershipReturnsAllPermits(t *testing.T) {
	srv, log := startLeader(t, 3, withUsersAAndB(t, ""))
	for range 4 {
		logInLevel2(t, srv, "a").exchange(bytes.Repeat(append(acquireFrame(1, 5, 1, "a/k a/l"), codec.AppendRelease(nil, 1, "a/k")...), maxDue))
		awaitAllSessionsPaused(t, srv)
	}
	srv.Depose(1, log.withPendingProposed("other:1"))
	awaitNoPermitsInUse(t, srv)
	awaitNoPendingRequests(t, srv)
}

// At a user's max_connections, a new connection is accepted only if it replaces an older one of the same client.
func TestClientAtMaxConnectionsReplacesItsOwn(t *testing.T) {
	srv := startServer(t, withUsersAAndB(t, "max_connections = 2"))
	count := srv.access.rules.Load().connections["a"]
	dead, bystander := logInAndSendHellos(t, srv, "a", "holder", 1, 1).wantWelcomed(), logInAndSendHellos(t, srv, "a", "bystander", 1, 1).wantWelcomed()
	token := dead.mustAcquire(0, 200, "a/k")

	logInAndSendHellos(t, srv, "a", "stranger", 1, 2).wantClosed()
	logInAndSendHellos(t, srv, "a", "holder", 1, 0).wantClosed()
	plain := logIn(t, srv, "a")
	_, _ = plain.Write(codec.AppendRelease(nil, token, "a/k"))
	plain.wantClosed()

	next := logInAndSendHellos(t, srv, "a", "holder", 1, 2).wantWelcomed()
	dead.wantClosed()
	next.exchange(codec.AppendRenew(nil, token, 200, 1, "a/k"), codec.OpExtended)

	advanceClock(srv, silenceTimeout)
	last := logInAndSendHellos(t, srv, "a", "holder", 3, 3).wantWelcomed() // the Go client takes a new channel for a renewal
	next.wantClosed()
	last.exchange(codec.AppendRenew(nil, token, 200, 1, "a/k"), codec.OpExtended)
	bystander.exchange(codec.AppendRelease(nil, token, "a/k"), codec.OpReleased)
	if count.Used() != 2 {
		t.Errorf("%d connections count", count.Used())
	}
	last.Close()
	bystander.Close()
	awaitTrue(t, "nothing is left of them", func() bool {
		clients := &srv.access.rules.Load().tenants["a"].clients
		clients.mu.Lock()
		defer clients.mu.Unlock()
		return count.Used()+len(clients.byID)+clients.surplus == 0
	})
}

func TestConnectionInUseIsNotReplacedFromAnotherChannel(t *testing.T) {
	srv, log := startLeader(t, 2, withUsersAAndB(t, "max_connections = 1"))
	first := logInAndSendHellos(t, srv, "a", "id", 1, 1).wantWelcomed()
	first.exchange(acquireFrame(1, 0, 1, "a/k"))
	awaitTrue(t, "it is in flight", func() bool { return srv.budgets.Acquires.Used() == 1 })
	advanceClock(srv, silenceTimeout)
	logInAndSendHellos(t, srv, "a", "id", 2, 2).wantClosed()
	log.confirmFromNowOn()
	first.wantReply(codec.OpGranted)
}

// A hello that names user b attributes locks to b on the HTTP API's connection (Server.Dial), but not on that of user
// a.
func TestOnlyTheHTTPAPICanNameAUser(t *testing.T) {
	srv := startServer(t, withUsersAAndB(t, ""))
	conn, err := srv.Dial()
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	_ = conn.SetDeadline(time.Now().Add(replyTimeout))
	api := &testClient{t: t, Conn: conn, r: newReplyReader(conn), sentHello: true}
	if _, err := api.r.ReadString('\n'); err != nil {
		t.Fatal(err)
	}
	hello, asB := codec.AppendHello(nil, clientID("api"), "n"), codec.AppendHello(nil, access.UserHello, "b")
	api.exchange(hello, codec.OpWelcome)
	for _, c := range []struct {
		p          *testClient
		key, user  string
		namesUserB bool
	}{{api, "b/k", "b", true}, {api, "k", "", false}, {logInLevel2(t, srv, "a"), "a/k", "a", true}} {
		if c.namesUserB {
			c.p.exchange(asB, codec.OpWelcome)
		}
		c.p.exchange(hello, codec.OpWelcome)
		c.p.exchange(bytes.Repeat(acquireFrame(1, 600, 1, c.key), 2), codec.OpGranted)
		c.p.exchange(codec.AppendRelease(nil, 0, c.key), codec.OpNotHeld)
		lock, queue, _, err := srv.Lock(t.Context(), c.key, 1)
		if err != nil {
			t.Fatalf("looking up the lock %q: %v", c.key, err)
		}
		if lock.User != c.user {
			t.Errorf("%s: holder's user is %q, want %q", c.key, lock.User, c.user)
		}
		if lock.Name != "n" {
			t.Errorf("%s: holder's name is %q, want %q", c.key, lock.Name, "n")
		}
		if len(queue) == 0 {
			t.Fatalf("%s: the queue is empty, want a waiter", c.key)
		}
		if queue[0].User != c.user {
			t.Errorf("%s: waiter's user is %q, want %q", c.key, queue[0].User, c.user)
		}
		if queue[0].Connection != lock.Connection {
			t.Errorf("%s: waiter's connection is %d, want the holder's, %d", c.key, queue[0].Connection, lock.Connection)
		}
		if connection, _ := srv.Connection(lock.Connection); connection.Number != lock.Connection {
			t.Errorf("%s: looking up the holder's connection gives number %d, want %d", c.key, connection.Number, lock.Connection)
		}
	}
	conn.Close()
	awaitWaiters(t, srv, 1)
	if lock, _, _, _ := srv.Lock(t.Context(), "b/k", 0); lock.User != "b" {
		t.Errorf("after the connection has closed: %+v", lock)
	}
}

// Acquires with AUTH_SECRET count against no tenant, so the slot is free before they are answered.
func TestLateAnswerDoesNotCountForTheNextUserOfASlot(t *testing.T) {
	srv, log := startLeader(t, 1, withUsersAAndB(t, ""))
	defer log.confirmFromNowOn()
	gone := logInLevel2(t, srv, "admin")
	gone.exchange(acquireFrame(1, 0, 1, "k"))
	awaitTrue(t, "it is in flight", func() bool { return srv.budgets.Acquires.Used() == 1 })
	gone.reset()
	awaitTrue(t, "it has gone", func() bool { return srv.live.Load() == 0 })
	logInLevel2(t, srv, "a")
	log.confirmFromNowOn()
	awaitTrue(t, "it is answered", func() bool { return srv.budgets.Acquires.Used() == 0 })
	awaitNoPermitsInUse(t, srv)
}

// The permits return on one loop, and the session waits on another. The count survives a reload.
func TestAcquireAboveItsBudgetWaitsForAnotherLoop(t *testing.T) {
	srv, log := startLeader(t, 2, withUsersAAndB(t, ""))
	defer log.confirmFromNowOn()
	key := "a/k"
	for dst, _ := srv.shardOf([]byte(key)); dst != 1; dst, _ = srv.shardOf([]byte(key)) {
		key += "k"
	}
	askOn := func(l *loop, times int) {
		p := dialOnLoop(t, srv, l)
		if err := auth.Login(p.Conn, []byte("a")); err != nil {
			t.Fatal(err)
		}
		p.send(bytes.Repeat(codec.AppendAcquire(nil, 1, 0, 200, key), times))
	}
	const share = 6 * maxDue
	for range share / maxDue {
		askOn(srv.loops[1], maxDue)
	}
	awaitTrue(t, "a has its share", func() bool { return srv.budgets.Acquires.Used() == share })
	if err := srv.SetAccess(srv.access.rules.Load().Policy); err != nil {
		t.Fatal(err)
	}
	askOn(srv.loops[0], 1)
	waiting := &srv.access.rules.Load().tenants["a"].budgets[acquirePermit].waiting
	awaitTrue(t, "it waits", func() bool { return waiting.Load() == 1 })
	log.confirmLoop(srv.loops[1])
	awaitTrue(t, "it is served", func() bool { return waiting.Load() == 0 })
}

// A new connection inherits the permit of the one that it replaces. If it has closed meanwhile, the permit is freed.
func TestInheritedPermitReturnsIfTheHeirHasClosed(t *testing.T) {
	srv := startServer(t, withUsersAAndB(t, "max_connections = 1"))
	count := srv.access.rules.Load().connections["a"]
	count.Add(1) // the permit of the replaced connection
	l, successor := srv.loops[0], &session{state: closed, identity: &identity{connections: count}}
	runOnLoop(l, func() bool { (&replacement{loop: l, session: successor}).finish(true); return true })
	if count.Used() != 0 {
		t.Errorf("%d connections count", count.Used())
	}
	logInAndSendHellos(t, srv, "a", "next", 1, 1).wantWelcomed()
}
