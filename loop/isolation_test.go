package loop

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"testing"

	"ticketing.example/codec"
	"ticketing.example/internal/access"
	"ticketing.example/shard"
)

// isolationCases have user a saturate a resource, or name what is b's. User b must not notice.
var isolationCases = map[string]func(*testing.T){
	"active keys":                        fillKeys,
	"holds that come back after a crash": bringBackHolds,
	"waiters":                            fillWaiters,
	"connections":                        fillConnections,
	"acquires in flight":                 func(t *testing.T) { fillBudget(t, acquirePermit) },
	"releases in flight":                 func(t *testing.T) { fillBudget(t, releasePermit) },
	"client ids":                         stateAnothersClientID,
	"tables by token":                    stateAnothersToken,
}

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

// twoUsers gives a and b ten holds and waiters each, of a hundred. more continues the table of a.
func twoUsers(t testing.TB, more string) func(*Config) {
	return func(c *Config) {
		c.Access = policyOf(t, more+"\n[quotas.'a/']\nholds = 10\nwaiters = 10\n[quotas.'b/']\nholds = 10\nwaiters = 10", "b", "a")
		c.MaxKeys, c.MaxTotalWaiters, c.Logger = 100, 100, nil
		extending(c)
	}
}

// greet sends both hellos of a client, and reads nothing.
func greet(t testing.TB, srv *Server, secret, id string, channel, generation uint32) *peer {
	t.Helper()
	p := logIn(t, srv, secret)
	p.extended = true
	p.send(codec.AppendHello2(codec.AppendHello(nil, idOf(id), ""), channel, generation))
	return p
}

func (p *peer) welcomed() *peer {
	p.t.Helper()
	p.do(nil, codec.OpWelcome, codec.OpWelcome)
	return p
}

// wantClosed wants the end of the connection, by FIN or RST, with no reply but to a first hello.
func (p *peer) wantClosed() {
	p.t.Helper()
	r, err := p.read()
	for ; err == nil; r, err = p.read() {
		if string(r.Text) != codec.ExtensionLevel {
			p.t.Fatalf("got %c %q, want the end of the connection", r.Op, r.Text)
		}
	}
	if errors.Is(err, os.ErrDeadlineExceeded) {
		p.t.Fatal("the connection stays open")
	}
}

func fillKeys(t *testing.T) {
	srv := startServer(t, twoUsers(t, ""))
	a := logIn2(t, srv, "a")
	for i := range 200 {
		a.do(acquireWith(1, 0, 1, fmt.Sprint("a/", i)))
		a.next()
	}
	logIn2(t, srv, "b").do(acquireWith(1, 0, 1, "b/k"), codec.OpGranted)
}

func fillWaiters(t *testing.T) {
	srv := startServer(t, twoUsers(t, ""))
	a, b := logIn2(t, srv, "a"), logIn2(t, srv, "b")
	a.do(bytes.Repeat(acquireWith(1, 600, 1, "a/k"), 200), codec.OpGranted, codec.OpBusy)
	b.do(bytes.Repeat(acquireWith(1, 600, 1, "b/k"), 2), codec.OpGranted)
	wantWaiters(t, srv, 11)
}

func fillConnections(t *testing.T) {
	srv := startServer(t, func(c *Config) { twoUsers(t, "max_connections = 2")(c); c.MaxConnections = 2 + maxSurplus + 4 })
	logIn2(t, srv, "a")
	logIn2(t, srv, "a")
	for range 2 * maxSurplus {
		before := srv.refused.Load()
		logIn(t, srv, "a")
		eventually(t, "it is judged", func() bool { return srv.refused.Load() > before || srv.live.Load() <= 2+maxSurplus })
	}
	logIn2(t, srv, "b")
}

func bringBackHolds(t *testing.T) {
	var token uint64
	var left string
	path := stateDir(t)
	life(t, path, func(t *testing.T, srv *Server) { token, left = dial(t, srv).token(0, 200, "b/k"), crashed(t, path) })
	dir := openState(t, left)
	srv := startServer(t, func(c *Config) { twoUsers(t, "")(c); c.State = dir })
	a := logIn2(t, srv, "a")
	for i := range 250 {
		a.do(codec.AppendRenew(nil, token, 100, 1, fmt.Sprint("a/", i)))
		if r := a.next(); r.Op != codec.OpExtended && a.last.Refusal != codec.RefusalUnavailable {
			t.Fatalf("extension %d: %+v", i, a.last)
		}
	}
	if n := srv.Quotas().All()[0].Holds.Used(); n > 10 {
		t.Errorf("a has %d holds", n)
	}
	b := logIn2(t, srv, "b")
	for b.do(codec.AppendRenew(nil, token, 100, 1, "b/k")); b.next().Op != codec.OpExtended; b.do(codec.AppendRenew(nil, token, 100, 1, "b/k")) {
		if b.last.Op != codec.OpRefused { // a slow disk causes a refusal
			t.Fatalf("the live holder gets %c", b.last.Op)
		}
	}
}

// fillBudget has clients of a connect in turn while the log commits nothing. Half of them leave again.
func fillBudget(t *testing.T, budget permitKind) {
	eachSize(t, func(t *testing.T, loops int) {
		srv, log := startLeader(t, loops, twoUsers(t, ""))
		defer log.confirmAll()
		request := func(key string) []byte { return codec.AppendRenew(nil, 1, 5, 1, key) }
		used, answer := srv.budgets.Releases.Used, codec.OpNotHeld
		if budget == acquirePermit {
			request = func(key string) []byte { return acquireWith(1, 0, 1, key) }
			used, answer = srv.budgets.Acquires.Used, codec.OpGranted
		}
		var greedy []*peer
		for i := range 40 {
			p := logIn2(t, srv, "a") // hellos never wait
			p.do(bytes.Repeat(request("a/k"), maxDue+1))
			awaitAllPaused(t, srv)
			if i%2 == 0 {
				p.reset()
			} else {
				greedy = append(greedy, p)
			}
		}
		before, b := used(), logIn2(t, srv, "b")
		for i := range 10 {
			b.do(request(fmt.Sprint("b/", i)))
		}
		eventually(t, "b's requests are in the next commit", func() bool { return used() == before+10 })
		if !srv.budgets.Acquires.Open(srv.clock()) {
			t.Error("a has closed the admission")
		}
		log.confirmAll()
		for range 10 {
			b.want(answer)
		}
		for _, p := range greedy {
			for range maxDue + 1 {
				if p.next().Op == codec.OpBusy {
					t.Fatal("a is refused instead of slowed down")
				}
			}
		}
		wantNothingLeft(t, srv)
		wantNoPermits(t, srv)
	})
}

func awaitAllPaused(t *testing.T, srv *Server) {
	t.Helper()
	for _, l := range srv.loops {
		eventually(t, "all sessions wait", func() bool {
			return queryLoop(l, func() bool {
				for _, slot := range l.slots {
					if slot.session != nil && slot.session.pause == running {
						return false
					}
				}
				return true
			})
		})
	}
}

func stateAnothersClientID(t *testing.T) {
	srv := startServer(t, twoUsers(t, ""))
	for _, victim := range []string{"b", "admin"} {
		b, key := greet(t, srv, victim, "id", 0, 1).welcomed(), "shared/"+victim
		token := b.do(acquireWith(7, 0, 1, key), codec.OpGranted)
		a := greet(t, srv, "a", "id", 0, 99).welcomed()
		a.do(codec.AppendCancel(nil, 7, key), codec.OpCancelled)
		if view := a.inspect(key); view.Own || view.Holders != 1 {
			t.Errorf("a sees %+v", view)
		}
		b.do(codec.AppendRenew(nil, token, 5, 1, key), codec.OpExtended)
		next := greet(t, srv, victim, "id", 0, 2).welcomed()
		b.wantClosed()
		next.do(codec.AppendCancel(nil, 7, key), codec.OpCancelled)
		next.do(codec.AppendRelease(nil, token, key), codec.OpNotHeld)
	}
}

// stateAnothersToken takes back two extensions with one token, as after a failed write. That of a
// has a long lease already, which must not seem to cover that of b.
func stateAnothersToken(t *testing.T) {
	l := startServer(t, twoUsers(t, "")).loops[0]
	all := []queuedAnswer{
		{change: shard.Change{Token: 7, Keys: []byte("a/k"), Former: 900, Deadline: 800}},
		{change: shard.Change{Token: 7, Keys: []byte("b/k"), Former: 100, Deadline: 700}},
	}
	if queryLoop(l, func() bool { l.revertExtensions(all); return all[1].outcome != shard.NotStored }) {
		t.Error("b is told of a lease that a crash would lose")
	}
}
