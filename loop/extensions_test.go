package loop

import (
	"slices"
	"strings"
	"testing"
	"time"

	"ticketing.example/auth"
	"ticketing.example/cluster/replica"
	"ticketing.example/codec"
)

// dialAs returns a client that has asked for the extensions. Its id follows from its name.
func dialAs(t testing.TB, srv *Server, name string) *peer {
	t.Helper()
	p := dial(t, srv)
	p.extended = true
	p.send(codec.AppendHello(nil, idOf(name), name))
	if r := p.want(codec.OpWelcome); r.Token != uint64(srv.cfg.MaxHold/time.Second) {
		t.Fatalf("MAX_HOLD is given as %d", r.Token)
	}
	return p
}

func idOf(name string) (id [codec.ClientIDSize]byte) {
	copy(id[:], name)
	return id
}

// do sends a frame and wants these replies. It returns the token of the last.
func (p *peer) do(frame []byte, replies ...codec.Op) (token uint64) {
	p.t.Helper()
	p.send(frame)
	for _, op := range replies {
		token = p.want(op).Token
	}
	return token
}

func acquireWith(owner uint64, wait uint32, limit uint16, keys string) []byte {
	return codec.AppendAcquireWith(nil, owner, wait, 200, limit, keys)
}

// setOf returns a set of three keys that is spread over the loops.
func setOf(srv *Server) (set string, keys []string) {
	for i := range 3 {
		keys = append(keys, keysOf(srv.loops[i%len(srv.loops)], 3)[i])
	}
	slices.Sort(keys)
	return codec.JoinKeys(keys...), keys
}

func wantWaiters(t testing.TB, srv *Server, n int) {
	t.Helper()
	eventually(t, "the attempts wait", func() bool { return srv.budgets.Waiters.Used() == n })
}

func wantNoKeys(t testing.TB, srv *Server) {
	t.Helper()
	eventually(t, "no key is held or reserved", func() bool { return srv.budgets.Keys.Used() == 0 })
	wantNothingLeft(t, srv)
}

// eachMode runs a test on a single node and on a leader, with one loop and with three.
func eachMode(t *testing.T, f func(t *testing.T, srv *Server)) {
	eachSize(t, func(t *testing.T, loops int) {
		change := func(c *Config) { c.Loops, c.V3Addr = loops, "127.0.0.1:0"; extending(c) }
		t.Run("single", func(t *testing.T) { f(t, startServer(t, change)) })
		t.Run("one thread", func(t *testing.T) { f(t, startServer(t, func(c *Config) { change(c); c.MaxThreads = 1 })) })
		t.Run("leader", func(t *testing.T) {
			srv, log := startLeader(t, loops, change)
			log.confirmAll()
			f(t, srv)
		})
	})
}

func TestSetIsOneLock(t *testing.T) {
	eachMode(t, func(t *testing.T, srv *Server) {
		set, keys := setOf(srv)
		p, plain := dialAs(t, srv, "mover 1"), dial(t, srv)
		for range 100 { // each reply means that all shards are done
			last := plain.token(0, 200, keys[2])
			p.do(acquireWith(1, 0, 1, set), codec.OpTimeout)
			plain.do(codec.AppendRelease(nil, plain.token(0, 200, keys[1]), keys[1]), codec.OpReleased)
			plain.do(codec.AppendRelease(nil, last, keys[2]), codec.OpReleased)
			p.do(codec.AppendRelease(nil, p.do(acquireWith(1, 0, 1, set), codec.OpGranted), set), codec.OpReleased)
		}
		token := p.do(acquireWith(1, 0, 1, set), codec.OpGranted)
		p.do(codec.AppendExtendWith(nil, token, 600, 1, true, set), codec.OpExtended)
		p.do(codec.AppendRelease(nil, token, codec.JoinKeys(keys[:2]...)), codec.OpNotHeld)
		for _, key := range keys {
			plain.do(codec.AppendAcquire(nil, 1, 0, 1, key), codec.OpTimeout)
			plain.do(codec.AppendRelease(nil, token, key), codec.OpNotHeld)
			plain.do(codec.AppendExtend(nil, token, 5, key), codec.OpNotHeld)
			if l, _, _, _ := srv.Lock(t.Context(), key, 0); l.Token != token || l.Name != "mover 1" || !l.Kept || !slices.Equal(l.Set, keys) {
				t.Errorf("operators see %+v", l)
			}
		}
		if freed, err := srv.Free(t.Context(), keys[1], token); !freed {
			t.Errorf("not freed by its second key: %v", err)
		}
		wantNoKeys(t, srv)
	})
}

func TestWaitingSetLeavesWithItsConnection(t *testing.T) {
	eachMode(t, func(t *testing.T, srv *Server) {
		set, keys := setOf(srv)
		p, plain := dialAs(t, srv, "a"), dial(t, srv)
		plain.token(0, 200, keys[2])
		p.do(acquireWith(1, 600, 1, set))
		wantWaiters(t, srv, 1)
		plain.acquire(2, 200, 200, keys[0])
		wantWaiters(t, srv, 2)
		p.reset()
		plain.want(codec.OpGranted)
		plain.token(0, 200, keys[1])
		wantNothingLeft(t, srv)
	})
}

func TestLongWaitKeepsItsPlace(t *testing.T) {
	srv := startServer(t, func(c *Config) { c.MaxHold = 48 * time.Hour })
	p := dialAs(t, srv, "a")
	token := p.token(0, 200, "k")
	p.do(codec.AppendExtend(nil, token, 2*codec.MaxLongWait-600, "k"), codec.OpExtended)
	p.do(append(acquireWith(2, codec.MaxLongWait, 1, "k"), acquireWith(3, codec.MaxLongWait, 1, "k")...))
	wantWaiters(t, srv, 2)
	letPass(srv, 24*time.Hour-2*time.Minute)
	p.do(codec.AppendRelease(nil, token, "k"), codec.OpReleased)
	if r := p.want(codec.OpGranted); r.Owner != 2 {
		t.Errorf("owner %d is granted", r.Owner)
	}
	letPass(srv, 2*time.Minute+time.Second)
	p.want(codec.OpTimeout)
}

func TestCancel(t *testing.T) {
	eachMode(t, func(t *testing.T, srv *Server) {
		set, keys := setOf(srv)
		for keys, limit := range map[string]uint16{set: 1, keys[0]: 1, keys[1]: 2} {
			first, later, stranger := dialAs(t, srv, "a"), dialAs(t, srv, "a"), dialAs(t, srv, "b")
			first.do(acquireWith(1, 0, limit, keys), codec.OpGranted)
			first.do(acquireWith(2, 600, 1, keys))
			wantWaiters(t, srv, 1)
			stranger.do(codec.AppendCancel(nil, 1, keys), codec.OpCancelled)
			stranger.do(codec.AppendCancel(nil, 2, keys), codec.OpCancelled)
			first.wantSilence(srv)
			later.do(codec.AppendCancel(nil, 2, keys), codec.OpCancelled)
			first.want(codec.OpTimeout)
			later.do(codec.AppendCancel(nil, 1, keys), codec.OpCancelled)
			wantNoKeys(t, srv)
		}
	})
}

func TestNewLeaderKnowsSetsSharedHoldsAndNames(t *testing.T) {
	srv, log := startMember(t, 3, nil)
	log.confirmAll()
	set, keys := setOf(srv)
	a := replica.NewClient(idOf("a"), "a")
	lead(t, srv, 1, 3,
		replica.Held{Key: set, Token: 1, Lease: time.Hour, Terms: replica.Terms{Client: a, Owner: 7}},
		replica.Held{Key: "pool", Token: 2, Lease: time.Hour, Terms: replica.Terms{Limit: 2}},
		replica.Held{Key: "pool", Token: 3, Lease: time.Hour, Terms: replica.Terms{Limit: 2}})
	p := dialAs(t, srv, "a")
	if l, _, _, _ := srv.Lock(t.Context(), keys[2], 0); l.Name != "a" || l.Token != 1 || l.Connection == 0 {
		t.Errorf("operators see %+v", l)
	}
	p.do(acquireWith(1, 0, 1, keys[2]), codec.OpTimeout)
	p.do(codec.AppendCancel(nil, 7, set), codec.OpCancelled)
	p.do(acquireWith(1, 0, 1, keys[2]), codec.OpGranted)
	p.do(acquireWith(1, 0, 2, "pool"), codec.OpTimeout)
	p.do(codec.AppendRelease(nil, 2, "pool"), codec.OpReleased)
	p.do(acquireWith(1, 0, 2, "pool"), codec.OpGranted)
}

func TestNoExtendedRecordBesideAnOldMember(t *testing.T) {
	srv, log := startLeader(t, 1, extending)
	log.confirmAll()
	log.outdated.Store(true)
	p := dialAs(t, srv, "a")
	p.do(acquireWith(1, 0, 1, "a b"), codec.OpUnsupported)
	p.do(acquireWith(1, 0, 2, "a"), codec.OpUnsupported)
	p.do(codec.AppendExtendWith(nil, p.do(acquireWith(1, 600, 1, "k"), codec.OpGranted), 600, 1, true, "k"), codec.OpExtended)
	log.outdated.Store(false)
	p.do(codec.AppendExtendWith(nil, p.do(acquireWith(1, 0, 1, "a b"), codec.OpGranted), 600, 1, true, "a b"), codec.OpExtended)
	if got := strings.Join(log.submitted(srv.loops[0]), ""); got != "g k 1;k k 1;G a b 2;K a 2;" {
		t.Errorf("records %q", got)
	}
}

// If another shard heard of a release first, its next grant could precede the release in the log.
func TestRecordsLeaveBeforeShardMail(t *testing.T) {
	srv, log := startLeader(t, 3, nil)
	log.confirmAll()
	set, keys := setOf(srv)
	p := dialAs(t, srv, "a")
	token := p.do(acquireWith(1, 0, 1, set), codec.OpGranted)
	other, _ := srv.shardOf([]byte(keys[1]))
	log.mu.Lock() // Submit waits
	p.release(token, set)
	eventually(t, "the first key is released", func() bool { return srv.budgets.Keys.Used() < 3 })
	for range 100 {
		if l := srv.loops[other]; queryLoop(l, func() int { return l.shard.Keys() }) != 1 {
			t.Error("a reservation is dropped before the log has the release")
			break
		}
	}
	log.mu.Unlock()
	p.want(codec.OpReleased)
	wantNoKeys(t, srv)
}

func TestAcquireThatIsLegalInBothFormats(t *testing.T) {
	for legacy, want := range map[bool]string{false: "invoice-7", true: "voice-7"} {
		p := dial(t, startServer(t, func(c *Config) { c.LegacyClients = legacy }))
		p.send(codec.AppendAcquire([]byte(auth.OpenResponse), 1798000000000000, 0, 30, "invoice-7"))
		if got := string(p.want(codec.OpGranted).Text); got != want {
			t.Errorf("LEGACY_CLIENTS=%v: %q is granted, want %q", legacy, got, want)
		}
	}
}

func TestDialNeedsNoSecretAndNoFreeConnection(t *testing.T) {
	secrets, _ := auth.NewSecrets([]byte("secret"))
	srv := startServer(t, func(c *Config) { c.Secrets, c.MaxConnections = secrets, 1 })
	for _, key := range []string{"a", "b"} {
		c, err := srv.Dial()
		if err == nil {
			defer c.Close()
			err = auth.Login(c, nil)
		}
		if err != nil {
			t.Fatal(err)
		}
		(&peer{t: t, Conn: c, r: newPeerReader(c)}).token(0, 5, key)
	}
}
