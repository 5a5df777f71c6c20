package loop

import (
	"bytes"
	"fmt"
	"testing"

	"ticketing.example/codec"
	"ticketing.example/internal/config/access"
	"ticketing.example/shard"
)

// isolationCases have user a saturate a resource, or name what is b's. User b must not notice.
var isolationCases = map[string]func(*testing.T){
	"active keys":                        wantKeysIsolated,
	"holds that come back after a crash": wantAdoptionsIsolated,
	"waiters":                            wantWaitersIsolated,
	"connections":                        wantConnectionsIsolated,
	"acquires in flight":                 func(t *testing.T) { wantBudgetIsolated(t, acquirePermit) },
	"releases in flight":                 func(t *testing.T) { wantBudgetIsolated(t, releasePermit) },
	"unread outcomes of waits":           wantBurstsIsolated,
	"client ids":                         wantClientIDsIsolated,
	"tables by token":                    wantTokensIsolated,
}

// For each resource of the loops that users do not share, one user exhausts or misuses it, and another must not notice.
func TestIsolation(t *testing.T) {
	for _, r := range access.Resources {
		if r.Part == access.Loops && !r.Shared {
			if isolationCases[r.Name] == nil {
				t.Fatalf("no case for %q", r.Name)
			}
			t.Run(r.Name, isolationCases[r.Name])
		}
	}
}

// wantKeysIsolated checks that b gets a key after a has asked for more than the server can hold.
func wantKeysIsolated(t *testing.T) {
	srv := startServer(t, withUsersAAndB(t, ""))
	a := logInLevel2(t, srv, "a")
	for i := range 200 {
		a.exchange(acquireFrame(1, 0, 1, fmt.Sprint("a/", i)))
		a.mustReadReply()
	}
	logInLevel2(t, srv, "b").exchange(acquireFrame(1, 0, 1, "b/k"), codec.OpGranted)
}

// wantWaitersIsolated checks that b can wait for a key after a has exceeded its quota of waiters.
func wantWaitersIsolated(t *testing.T) {
	srv := startServer(t, withUsersAAndB(t, ""))
	a, b := logInLevel2(t, srv, "a"), logInLevel2(t, srv, "b")
	a.exchange(bytes.Repeat(acquireFrame(1, 600, 1, "a/k"), 200), codec.OpGranted, codec.OpBusy)
	b.exchange(bytes.Repeat(acquireFrame(1, 600, 1, "b/k"), 2), codec.OpGranted)
	awaitWaiters(t, srv, 11)
}

// wantConnectionsIsolated checks that b can connect after a has exceeded its max_connections.
func wantConnectionsIsolated(t *testing.T) {
	srv := startServer(t, func(c *Config) { withUsersAAndB(t, "max_connections = 2")(c); c.MaxConnections = 2 + maxSurplus + 4 })
	logInLevel2(t, srv, "a")
	logInLevel2(t, srv, "a")
	for range 2 * maxSurplus {
		before := srv.refused.Load()
		logIn(t, srv, "a")
		awaitTrue(t, "it is judged", func() bool { return srv.refused.Load() > before || srv.live.Load() <= 2+maxSurplus })
	}
	logInLevel2(t, srv, "b")
}

// wantAdoptionsIsolated checks that b gets its hold back after a crash, although a has claimed more holds than its
// quota allows.
func wantAdoptionsIsolated(t *testing.T) {
	var token uint64
	var crashCopy string
	path := newStateDir(t)
	runServerThenStop(t, path, func(t *testing.T, srv *Server) {
		token, crashCopy = dial(t, srv).mustAcquire(0, 200, "b/k"), copyAsIfCrashed(t, path)
	})
	dir := mustOpenState(t, crashCopy)
	srv := startServer(t, func(c *Config) { withUsersAAndB(t, "")(c); c.State = dir })
	a := logInLevel2(t, srv, "a")
	for i := range 250 {
		a.exchange(codec.AppendRenew(nil, token, 100, 1, fmt.Sprint("a/", i)))
		if r := a.mustReadReply(); r.Op != codec.OpExtended && a.lastReply.Refusal != codec.RefusalUnavailable {
			t.Fatalf("extension %d: %+v", i, a.lastReply)
		}
	}
	if n := srv.Quotas().All()[0].Holds.Used(); n > 10 {
		t.Errorf("a has %d holds", n)
	}
	b := logInLevel2(t, srv, "b")
	for b.exchange(codec.AppendRenew(nil, token, 100, 1, "b/k")); b.mustReadReply().Op != codec.OpExtended; b.exchange(codec.AppendRenew(nil, token, 100, 1, "b/k")) {
		if b.lastReply.Op != codec.OpRefused { // a slow disk causes a refusal
			t.Fatalf("the live holder gets %c", b.lastReply.Op)
		}
	}
}

// wantBudgetIsolated checks that b's requests are admitted while a floods a leader that commits nothing. Half of a's
// connections are reset. The others must be slowed down, not refused.
func wantBudgetIsolated(t *testing.T, budget permitKind) {
	forEachLoopCount(t, func(t *testing.T, loops int) {
		srv, log := startLeader(t, loops, withUsersAAndB(t, ""))
		defer log.confirmFromNowOn()
		request := func(key string) []byte { return codec.AppendRenew(nil, 1, 5, 1, key) }
		used, answer := srv.budgets.Releases.Used, codec.OpNotHeld
		if budget == acquirePermit {
			request = func(key string) []byte { return acquireFrame(1, 0, 1, key) }
			used, answer = srv.budgets.Acquires.Used, codec.OpGranted
		}
		var greedy []*testClient
		for i := range 40 {
			p := logInLevel2(t, srv, "a") // hellos never wait
			p.exchange(bytes.Repeat(request("a/k"), maxDue+1))
			awaitAllSessionsPaused(t, srv)
			if i%2 == 0 {
				p.reset()
			} else {
				greedy = append(greedy, p)
			}
		}
		before, b := used(), logInLevel2(t, srv, "b")
		for i := range 10 {
			b.exchange(request(fmt.Sprint("b/", i)))
		}
		awaitTrue(t, "b's requests are in the next commit", func() bool { return used() == before+10 })
		if !srv.budgets.Acquires.Open(srv.clock()) {
			t.Error("a has closed the admission")
		}
		log.confirmFromNowOn()
		for range 10 {
			b.wantReply(answer)
		}
		for _, p := range greedy {
			for range maxDue + 1 {
				if p.mustReadReply().Op == codec.OpBusy {
					t.Fatal("a is refused instead of slowed down")
				}
			}
		}
		awaitNoPendingRequests(t, srv)
		awaitNoPermitsInUse(t, srv)
	})
}

// wantClientIDsIsolated checks that a, with another user's client id, can neither cancel that user's hold nor replace
// its connection.
func wantClientIDsIsolated(t *testing.T) {
	srv := startServer(t, withUsersAAndB(t, ""))
	for _, victim := range []string{"b", "admin"} {
		b, key := logInAndSendHellos(t, srv, victim, "id", 0, 1).wantWelcomed(), "shared/"+victim
		token := b.exchange(acquireFrame(7, 0, 1, key), codec.OpGranted)
		a := logInAndSendHellos(t, srv, "a", "id", 0, 99).wantWelcomed()
		a.exchange(codec.AppendCancel(nil, 7, key), codec.OpCancelled)
		if view := a.inspect(key); view.Own || view.Holders != 1 {
			t.Errorf("a sees %+v", view)
		}
		b.exchange(codec.AppendRenew(nil, token, 5, 1, key), codec.OpExtended)
		next := logInAndSendHellos(t, srv, victim, "id", 0, 2).wantWelcomed()
		b.wantClosed()
		next.exchange(codec.AppendCancel(nil, 7, key), codec.OpCancelled)
		next.exchange(codec.AppendRelease(nil, token, key), codec.OpNotHeld)
	}
}

// wantTokensIsolated reverts two extensions with the same token, as after a failed write. The long lease that a already
// has must not count as covering that of b.
func wantTokensIsolated(t *testing.T) {
	l := startServer(t, withUsersAAndB(t, "")).loops[0]
	all := []queuedAnswer{
		{changes: []shard.Change{{Token: 7, Keys: []byte("a/k"), Former: 900, Deadline: 800}}},
		{changes: []shard.Change{{Token: 7, Keys: []byte("b/k"), Former: 100, Deadline: 700}}},
	}
	if runOnLoop(l, func() bool { l.revertExtensions(all); return all[1].outcome != shard.NotStored }) {
		t.Error("b is told of a lease that a crash would lose")
	}
}
