package loop

import (
	"bytes"
	"fmt"
	"testing"
	"time"

	"ticketing.example/auth"
	"ticketing.example/codec"
	"ticketing.example/internal/access"
)

func wantNoPermits(t *testing.T, srv *Server) {
	t.Helper()
	for name, team := range srv.access.rules.Load().tenants {
		eventually(t, "nothing counts against "+name, func() bool {
			a, r := &team.budgets[acquirePermit], &team.budgets[releasePermit]
			return a.used.Load()|a.waiting.Load()|r.used.Load()|r.waiting.Load() == 0
		})
	}
}

// commit confirms what is submitted now, and nothing later.
func (r *heldLog) commit() {
	for _, l := range r.srv.loops {
		r.confirm(l)
	}
}

func TestUserBudgetsFitTheServerBudgets(t *testing.T) {
	b := startServer(t, nil).budgets
	acquires, releases := budgetLevels[acquirePermit], budgetLevels[releasePermit]
	if limit := b.Acquires.Limit(); acquires.ceiling*4 >= limit*3 || acquires.reserve*10 >= limit*9 || releases.reserve != b.Releases.Limit() {
		t.Errorf("%+v", budgetLevels)
	}
}

func TestManyBusyUsersLeaveRoomAndAreAllServed(t *testing.T) {
	var users []string
	for i := range 30 {
		users = append(users, fmt.Sprint("u", i))
	}
	srv, log := startLeader(t, 3, func(c *Config) { c.Access, c.Logger = policyOf(t, "", users...), nil })
	defer log.confirmAll()
	var busy []*peer
	for _, user := range append(users[1:], "admin") {
		p := logIn2(t, srv, user)
		p.do(bytes.Repeat(codec.AppendRelease(nil, 1, "shared/"+user), 600))
		busy = append(busy, p)
		awaitAllPaused(t, srv)
	}
	before, last := srv.budgets.Releases.Used(), logIn2(t, srv, users[0])
	last.release(1, "shared/k")
	eventually(t, "the last user has a place", func() bool { return srv.budgets.Releases.Used() == before+1 })
	log.confirmAll()
	for _, p := range busy {
		for range 600 {
			p.want(codec.OpNotHeld)
		}
	}
	wantNoPermits(t, srv)
}

func TestConnectionsOfAUserAreServedRoundRobin(t *testing.T) {
	srv, log := startLeader(t, 1, twoUsers(t, ""))
	defer log.confirmAll()
	for range 10 {
		logIn2(t, srv, "a").do(bytes.Repeat(codec.AppendRelease(nil, 1, "a/k"), maxDue+1))
		awaitAllPaused(t, srv)
	}
	late := logIn2(t, srv, "a")
	late.release(1, "a/k")
	awaitAllPaused(t, srv)
	l := srv.loops[0]
	log.commit()
	eventually(t, "it is in the next commit", func() bool { return queryLoop(l, func() bool { return l.slots[10].session.inFlight == 1 }) })
}

func TestClientsWithoutAUserStillGetBusy(t *testing.T) {
	srv, log := startLeader(t, 1, twoUsers(t, ""))
	defer log.confirmAll()
	for range 15 {
		logIn2(t, srv, "admin").do(bytes.Repeat(acquireWith(1, 0, 1, "k"), maxDue))
	}
	eventually(t, "admission closes", func() bool { return !srv.budgets.Acquires.Open(srv.clock()) })
	logIn2(t, srv, "admin").do(acquireWith(1, 0, 1, "k"), codec.OpBusy)
	b := logIn2(t, srv, "b")
	b.do(acquireWith(1, 0, 1, "b/k"))
	b.wantSilence(srv)
	log.confirmAll()
	b.want(codec.OpGranted)
	wantNoPermits(t, srv)
}

// Some of the connections hold permits when they are reset, and the others wait for one.
func TestResetConnectionsReturnTheirPermitsAndSlots(t *testing.T) {
	srv, log := startLeader(t, 3, twoUsers(t, ""))
	defer log.confirmAll()
	var all []*peer
	for _, request := range [][]byte{acquireWith(1, 0, 1, "a/k"), codec.AppendRelease(nil, 1, "a/k")} {
		for range 8 {
			p := logIn2(t, srv, "a")
			p.do(bytes.Repeat(request, maxDue+1))
			all = append(all, p)
			awaitAllPaused(t, srv)
		}
	}
	for _, p := range all {
		p.reset()
	}
	eventually(t, "they have gone", func() bool { return srv.live.Load() == 0 })
	log.confirmAll()
	wantNoPermits(t, srv)
	for _, l := range srv.loops {
		if lost := queryLoop(l, func() int { return len(l.slots) - len(l.freeSlots) }); lost != 0 {
			t.Errorf("%d slots of loop %d are not free", lost, l.idx)
		}
	}
}

func TestLostLeadershipReturnsAllPermits(t *testing.T) {
	srv, log := startLeader(t, 3, twoUsers(t, ""))
	for range 4 {
		logIn2(t, srv, "a").do(bytes.Repeat(append(acquireWith(1, 5, 1, "a/k a/l"), codec.AppendRelease(nil, 1, "a/k")...), maxDue))
		awaitAllPaused(t, srv)
	}
	srv.Depose(1, log.proposed("other:1"))
	wantNoPermits(t, srv)
	wantNothingLeft(t, srv)
}

func TestClientAtMaxConnectionsReplacesItsOwn(t *testing.T) {
	srv := startServer(t, twoUsers(t, "max_connections = 2"))
	count := srv.access.rules.Load().connections["a"]
	dead, bystander := greet(t, srv, "a", "holder", 1, 1).welcomed(), greet(t, srv, "a", "bystander", 1, 1).welcomed()
	token := dead.token(0, 200, "a/k")

	greet(t, srv, "a", "stranger", 1, 2).wantClosed()
	greet(t, srv, "a", "holder", 1, 0).wantClosed()
	plain := logIn(t, srv, "a")
	_, _ = plain.Write(codec.AppendRelease(nil, token, "a/k"))
	plain.wantClosed()

	next := greet(t, srv, "a", "holder", 1, 2).welcomed()
	dead.wantClosed()
	next.do(codec.AppendRenew(nil, token, 200, 1, "a/k"), codec.OpExtended)

	letPass(srv, silenceTimeout)
	last := greet(t, srv, "a", "holder", 3, 3).welcomed() // the Go client takes a new channel for a renewal
	next.wantClosed()
	last.do(codec.AppendRenew(nil, token, 200, 1, "a/k"), codec.OpExtended)
	bystander.do(codec.AppendRelease(nil, token, "a/k"), codec.OpReleased)
	if count.Used() != 2 {
		t.Errorf("%d connections count", count.Used())
	}
	last.Close()
	bystander.Close()
	eventually(t, "nothing is left of them", func() bool {
		clients := &srv.access.rules.Load().tenants["a"].clients
		clients.mu.Lock()
		defer clients.mu.Unlock()
		return count.Used()+len(clients.byID)+clients.surplus == 0
	})
}

func TestConnectionInUseIsNotReplacedFromAnotherChannel(t *testing.T) {
	srv, log := startLeader(t, 2, twoUsers(t, "max_connections = 1"))
	first := greet(t, srv, "a", "id", 1, 1).welcomed()
	first.do(acquireWith(1, 0, 1, "a/k"))
	eventually(t, "it is in flight", func() bool { return srv.budgets.Acquires.Used() == 1 })
	letPass(srv, silenceTimeout)
	greet(t, srv, "a", "id", 2, 2).wantClosed()
	log.confirmAll()
	first.want(codec.OpGranted)
}

func TestOnlyTheHTTPAPICanNameAUser(t *testing.T) {
	srv := startServer(t, twoUsers(t, ""))
	conn, err := srv.Dial()
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	_ = conn.SetDeadline(time.Now().Add(replyTimeout))
	api := &peer{t: t, Conn: conn, r: newPeerReader(conn), extended: true}
	if _, err := api.r.ReadString('\n'); err != nil {
		t.Fatal(err)
	}
	hello, asB := codec.AppendHello(nil, idOf("api"), "n"), codec.AppendHello(nil, access.UserHello, "b")
	api.do(hello, codec.OpWelcome)
	for _, c := range []struct {
		p          *peer
		key, user  string
		namesUserB bool
	}{{api, "b/k", "b", true}, {api, "k", "", false}, {logIn2(t, srv, "a"), "a/k", "a", true}} {
		if c.namesUserB {
			c.p.do(asB, codec.OpWelcome)
		}
		c.p.do(hello, codec.OpWelcome)
		c.p.do(bytes.Repeat(acquireWith(1, 600, 1, c.key), 2), codec.OpGranted)
		c.p.do(codec.AppendRelease(nil, 0, c.key), codec.OpNotHeld)
		lock, queue, _, err := srv.Lock(t.Context(), c.key, 1)
		if connection, _ := srv.Connection(lock.Connection); err != nil || lock.User != c.user || lock.Name != "n" ||
			queue[0].User != c.user || queue[0].Connection != lock.Connection || connection.Number != lock.Connection {
			t.Errorf("%+v, %+v, %v", lock, queue, err)
		}
	}
	conn.Close()
	wantWaiters(t, srv, 1)
	if lock, _, _, _ := srv.Lock(t.Context(), "b/k", 0); lock.User != "b" {
		t.Errorf("after the connection has closed: %+v", lock)
	}
}

// Acquires with AUTH_SECRET count against no tenant, so the slot is free before they are answered.
func TestLateAnswerDoesNotCountForTheNextUserOfASlot(t *testing.T) {
	srv, log := startLeader(t, 1, twoUsers(t, ""))
	defer log.confirmAll()
	gone := logIn2(t, srv, "admin")
	gone.do(acquireWith(1, 0, 1, "k"))
	eventually(t, "it is in flight", func() bool { return srv.budgets.Acquires.Used() == 1 })
	gone.reset()
	eventually(t, "it has gone", func() bool { return srv.live.Load() == 0 })
	logIn2(t, srv, "a")
	log.confirmAll()
	eventually(t, "it is answered", func() bool { return srv.budgets.Acquires.Used() == 0 })
	wantNoPermits(t, srv)
}

// The permits return on one loop, and the session waits on another. The count survives a reload.
func TestAcquireAboveItsBudgetWaitsForAnotherLoop(t *testing.T) {
	srv, log := startLeader(t, 2, twoUsers(t, ""))
	defer log.confirmAll()
	key := "a/k"
	for dst, _ := srv.shardOf([]byte(key)); dst != 1; dst, _ = srv.shardOf([]byte(key)) {
		key += "k"
	}
	askOn := func(l *loop, times int) {
		p := dialTo(t, srv, l)
		if err := auth.Login(p.Conn, []byte("a")); err != nil {
			t.Fatal(err)
		}
		p.send(bytes.Repeat(codec.AppendAcquire(nil, 1, 0, 200, key), times))
	}
	const share = 6 * maxDue
	for range share / maxDue {
		askOn(srv.loops[1], maxDue)
	}
	eventually(t, "a has its share", func() bool { return srv.budgets.Acquires.Used() == share })
	if err := srv.SetAccess(srv.access.rules.Load().Policy); err != nil {
		t.Fatal(err)
	}
	askOn(srv.loops[0], 1)
	waiting := &srv.access.rules.Load().tenants["a"].budgets[acquirePermit].waiting
	eventually(t, "it waits", func() bool { return waiting.Load() == 1 })
	log.confirm(srv.loops[1])
	eventually(t, "it is served", func() bool { return waiting.Load() == 0 })
}

func TestInheritedPermitReturnsIfTheHeirHasClosed(t *testing.T) {
	srv := startServer(t, twoUsers(t, "max_connections = 1"))
	count := srv.access.rules.Load().connections["a"]
	count.Add(1) // the permit of the replaced connection
	l, heir := srv.loops[0], &session{state: closed, identity: &identity{connections: count}}
	queryLoop(l, func() bool { (&replacement{loop: l, session: heir}).finish(true); return true })
	if count.Used() != 0 {
		t.Errorf("%d connections count", count.Used())
	}
	greet(t, srv, "a", "next", 1, 1).welcomed()
}
