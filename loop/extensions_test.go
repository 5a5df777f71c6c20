package loop

import (
	"slices"
	"strings"
	"testing"
	"time"

	"ticketing.example/auth"
	"ticketing.example/codec"
	"ticketing.example/internal/replica"
)

// A set of keys on several loops is granted, extended, released and freed only as a whole.
func TestSetIsOneLock(t *testing.T) {
	forEachServerMode(t, func(t *testing.T, srv *Server) {
		set, keys := keySetAcrossLoops(srv)
		p, plain := dialLevel1(t, srv, "mover 1"), dial(t, srv)
		for range 100 { // each reply means that all shards are done
			last := plain.mustAcquire(0, 200, keys[2])
			p.exchange(acquireFrame(1, 0, 1, set), codec.OpTimeout)
			plain.exchange(codec.AppendRelease(nil, plain.mustAcquire(0, 200, keys[1]), keys[1]), codec.OpReleased)
			plain.exchange(codec.AppendRelease(nil, last, keys[2]), codec.OpReleased)
			p.exchange(codec.AppendRelease(nil, p.exchange(acquireFrame(1, 0, 1, set), codec.OpGranted), set), codec.OpReleased)
		}
		token := p.exchange(acquireFrame(1, 0, 1, set), codec.OpGranted)
		p.exchange(codec.AppendExtendWith(nil, token, 600, 1, true, set), codec.OpExtended)
		p.exchange(codec.AppendRelease(nil, token, codec.JoinKeys(keys[:2]...)), codec.OpNotHeld)
		for _, key := range keys {
			plain.exchange(codec.AppendAcquire(nil, 1, 0, 1, key), codec.OpTimeout)
			plain.exchange(codec.AppendRelease(nil, token, key), codec.OpNotHeld)
			plain.exchange(codec.AppendExtend(nil, token, 5, key), codec.OpNotHeld)
			lock, _, _, _ := srv.Lock(t.Context(), key, 0)
			if lock.Token != token {
				t.Errorf("%s: holder's token is %d, want the set's, %d", key, lock.Token, token)
			}
			if lock.Name != "mover 1" {
				t.Errorf("%s: holder's name is %q, want %q", key, lock.Name, "mover 1")
			}
			if !lock.Kept {
				t.Errorf("%s: the lock's Kept is false, want true", key)
			}
			if !slices.Equal(lock.Set, keys) {
				t.Errorf("%s: the lock's set is %q, want %q", key, lock.Set, keys)
			}
		}
		if freed, err := srv.Free(t.Context(), keys[1], token); !freed {
			t.Errorf("not freed by its second key: %v", err)
		}
		awaitNoKeys(t, srv)
	})
}

func TestWaitingSetLeavesWithItsConnection(t *testing.T) {
	forEachServerMode(t, func(t *testing.T, srv *Server) {
		set, keys := keySetAcrossLoops(srv)
		p, plain := dialLevel1(t, srv, "a"), dial(t, srv)
		plain.mustAcquire(0, 200, keys[2])
		p.exchange(acquireFrame(1, 600, 1, set))
		awaitWaiters(t, srv, 1)
		plain.sendAcquire(2, 200, 200, keys[0])
		awaitWaiters(t, srv, 2)
		p.reset()
		plain.wantReply(codec.OpGranted)
		plain.mustAcquire(0, 200, keys[1])
		awaitNoPendingRequests(t, srv)
	})
}

func TestLongWaitKeepsItsPlace(t *testing.T) {
	srv := startServer(t, func(c *Config) { c.MaxHold = 48 * time.Hour })
	p := dialLevel1(t, srv, "a")
	token := p.mustAcquire(0, 200, "k")
	p.exchange(codec.AppendExtend(nil, token, 2*codec.MaxLongWait-600, "k"), codec.OpExtended)
	p.exchange(append(acquireFrame(2, codec.MaxLongWait, 1, "k"), acquireFrame(3, codec.MaxLongWait, 1, "k")...))
	awaitWaiters(t, srv, 2)
	advanceClock(srv, 24*time.Hour-2*time.Minute)
	p.exchange(codec.AppendRelease(nil, token, "k"), codec.OpReleased)
	if r := p.wantReply(codec.OpGranted); r.Owner != 2 {
		t.Errorf("owner %d is granted", r.Owner)
	}
	advanceClock(srv, 2*time.Minute+time.Second)
	p.wantReply(codec.OpTimeout)
}

// A cancel removes a waiter or releases a hold, from any connection of the same client. Another client's cancel does
// nothing.
func TestCancel(t *testing.T) {
	forEachServerMode(t, func(t *testing.T, srv *Server) {
		set, keys := keySetAcrossLoops(srv)
		for keys, limit := range map[string]uint16{set: 1, keys[0]: 1, keys[1]: 2} {
			first, later, stranger := dialLevel1(t, srv, "a"), dialLevel1(t, srv, "a"), dialLevel1(t, srv, "b")
			first.exchange(acquireFrame(1, 0, limit, keys), codec.OpGranted)
			first.exchange(acquireFrame(2, 600, 1, keys))
			awaitWaiters(t, srv, 1)
			stranger.exchange(codec.AppendCancel(nil, 1, keys), codec.OpCancelled)
			stranger.exchange(codec.AppendCancel(nil, 2, keys), codec.OpCancelled)
			first.wantNoReplyYet(srv)
			later.exchange(codec.AppendCancel(nil, 2, keys), codec.OpCancelled)
			first.wantReply(codec.OpTimeout)
			later.exchange(codec.AppendCancel(nil, 1, keys), codec.OpCancelled)
			awaitNoKeys(t, srv)
		}
	})
}

func TestNewLeaderKnowsSetsSharedHoldsAndNames(t *testing.T) {
	srv, log := startFollower(t, 3, nil)
	log.confirmFromNowOn()
	set, keys := keySetAcrossLoops(srv)
	a := replica.NewClient(clientID("a"), "a")
	mustLead(t, srv, 1, 3,
		replica.Held{Key: set, Token: 1, Lease: time.Hour, Terms: replica.Terms{Client: a, Owner: 7}},
		replica.Held{Key: "pool", Token: 2, Lease: time.Hour, Terms: replica.Terms{Limit: 2}},
		replica.Held{Key: "pool", Token: 3, Lease: time.Hour, Terms: replica.Terms{Limit: 2}})
	p := dialLevel1(t, srv, "a")
	if l, _, _, _ := srv.Lock(t.Context(), keys[2], 0); l.Name != "a" || l.Token != 1 || l.Connection == 0 {
		t.Errorf("operators see %+v", l)
	}
	p.exchange(acquireFrame(1, 0, 1, keys[2]), codec.OpTimeout)
	p.exchange(codec.AppendCancel(nil, 7, set), codec.OpCancelled)
	p.exchange(acquireFrame(1, 0, 1, keys[2]), codec.OpGranted)
	p.exchange(acquireFrame(1, 0, 2, "pool"), codec.OpTimeout)
	p.exchange(codec.AppendRelease(nil, 2, "pool"), codec.OpReleased)
	p.exchange(acquireFrame(1, 0, 2, "pool"), codec.OpGranted)
}

func TestKindsOfRecords(t *testing.T) {
	srv, log := startLeader(t, 1, allowExtensions)
	log.confirmFromNowOn()
	dial(t, srv).mustAcquire(0, 200, "k")
	p := dialLevel1(t, srv, "a")
	p.exchange(codec.AppendExtendWith(nil, p.exchange(acquireFrame(1, 0, 1, "a b"), codec.OpGranted), 600, 1, true, "a b"), codec.OpExtended)
	p.exchange(acquireFrame(1, 0, 1, "named"), codec.OpGranted)
	if got := strings.Join(log.submittedTurns(srv.loops[0]), ""); got != "g k 1;G a b 2;K a 2;G named 3;" {
		t.Errorf("the records are %q, want g for the plain client, K for the keep, and else G", got)
	}
}

// A member of 0.18.0 takes any other record for a misfit.
func TestWaiterWithAnotherLimitJoinsWithAMixedRecord(t *testing.T) {
	srv, log := startLeader(t, 1, nil)
	log.confirmFromNowOn()
	p := dialLevel2(t, srv, "a")
	acquire := func(attempt codec.Attempt) []byte {
		attempt.LeaseSeconds, attempt.MixLimits = 200, true
		return codec.AppendAttempt(nil, &attempt, "pool")
	}
	first := p.exchange(acquire(codec.Attempt{Owner: 1, Limit: 2}), codec.OpGranted)
	p.exchange(acquire(codec.Attempt{Owner: 2, Limit: 2}), codec.OpGranted)
	p.send(acquire(codec.Attempt{Owner: 3, Limit: 5, WaitMillis: 1e6})) // waits, because the smallest limit applies
	awaitWaiters(t, srv, 1)
	p.exchange(codec.AppendRelease(nil, first, "pool"), codec.OpReleased)
	p.wantReply(codec.OpGranted)
	if n := log.countRecords(replica.RecordGrantMixed); n != 1 {
		t.Errorf("the log has %d mixed grants, want 1", n)
	}
}

// If another shard heard of a release first, its next grant could precede the release in the log.
func TestRecordsLeaveBeforeShardMail(t *testing.T) {
	srv, log := startLeader(t, 3, nil)
	log.confirmFromNowOn()
	set, keys := keySetAcrossLoops(srv)
	p := dialLevel1(t, srv, "a")
	token := p.exchange(acquireFrame(1, 0, 1, set), codec.OpGranted)
	other, _ := srv.shardOf([]byte(keys[1]))
	log.mu.Lock() // Submit waits
	p.sendRelease(token, set)
	awaitTrue(t, "the first key is released", func() bool { return srv.budgets.Keys.Used() < 3 })
	for range 100 {
		if l := srv.loops[other]; runOnLoop(l, func() int { return l.shard.Keys() }) != 1 {
			t.Error("a reservation is dropped before the log has the release")
			break
		}
	}
	log.mu.Unlock()
	p.wantReply(codec.OpReleased)
	awaitNoKeys(t, srv)
}

// These bytes are a valid acquire in the standard format and in the legacy one, with different keys. LEGACY_CLIENTS
// decides.
func TestAcquireThatIsLegalInBothFormats(t *testing.T) {
	for legacy, want := range map[bool]string{false: "invoice-7", true: "voice-7"} {
		p := dial(t, startServer(t, func(c *Config) { c.LegacyClients = legacy }))
		p.send(codec.AppendAcquire([]byte(auth.OpenResponse), 1798000000000000, 0, 30, "invoice-7"))
		if got := string(p.wantReply(codec.OpGranted).Text); got != want {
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
		(&testClient{t: t, Conn: c, r: newReplyReader(c)}).mustAcquire(0, 5, key)
	}
}
