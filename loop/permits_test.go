package loop

import (
	"context"
	"slices"
	"sync"
	"testing"
	"time"

	"ticketing.example/codec"
	"ticketing.example/shard"
)

// permitsGrant is a grant of several permits.
type permitsGrant struct {
	token uint64
	text  string
}

func (g permitsGrant) holds() []uint64 {
	_, mask := codec.CutPermits(g.text)
	return slices.Collect(mask.Tokens(g.token))
}

// askFor returns the text of an acquire of n permits.
func askFor(key string, n int) string { return codec.JoinPermits(key, codec.AskPermits(n)) }

func (p *testClient) wantPermits() permitsGrant {
	p.t.Helper()
	r := p.wantReply(codec.OpGranted)
	return permitsGrant{r.Token, string(r.Text)}
}

// takePermits takes n of the 8 permits of key.
func (p *testClient) takePermits(owner uint64, key string, n int) permitsGrant {
	p.t.Helper()
	p.send(acquireFrame(owner, 0, 8, askFor(key, n)))
	return p.wantPermits()
}

// wantLeasesLeft checks that key has this many holds, none of whose leases is longer than most.
func wantLeasesLeft(t *testing.T, srv *Server, key string, holds int, most time.Duration) {
	t.Helper()
	all, err := srv.Holders(t.Context(), key, 100)
	if err != nil || len(all) != holds {
		t.Fatalf("%q has %d holds (error: %v), want %d", key, len(all), err, holds)
	}
	for _, hold := range all {
		if left := time.Until(hold.Ends); left > most || hold.Kept {
			t.Errorf("the hold %d has %v left, and is kept: %v; want at most %v, and not kept", hold.Token, left, hold.Kept, most)
		}
	}
}

func TestSeveralPermitsAreGrantedInOrderAndAsAWhole(t *testing.T) {
	forEachServerMode(t, func(t *testing.T, srv *Server) {
		first, large, small := dialLevel2(t, srv, "first"), dialLevel2(t, srv, "large"), dialLevel2(t, srv, "small")
		held := first.takePermits(1, "k", 6)
		large.send(acquireFrame(1, 600, 8, askFor("k", 3)))
		awaitWaiters(t, srv, 1)
		small.exchange(acquireFrame(1, 0, 8, "k"), codec.OpTimeout)
		small.send(acquireFrame(2, 600, 8, askFor("k", 2)))
		awaitWaiters(t, srv, 2)

		large.exchange(codec.AppendCancel(nil, 1, askFor("k", 3)), codec.OpTimeout, codec.OpCancelled)
		if next := small.wantPermits(); next.token <= slices.Max(held.holds()) {
			t.Errorf("the next grant has the token %d, want one above %v", next.token, held.holds())
		}
		awaitHolders(t, first, "k", 8)
		small.exchange(codec.AppendCancel(nil, 2, askFor("k", 2)), codec.OpCancelled)
		first.exchange(codec.AppendRelease(nil, held.token, held.text), codec.OpReleased)
		awaitNoKeys(t, srv)
		awaitNoPendingRequests(t, srv)
	})
}

func TestTheTokenOfSeveralPermitsAloneChangesNothing(t *testing.T) {
	forEachServerMode(t, func(t *testing.T, srv *Server) {
		p := dialLevel2(t, srv, "a")
		g := p.takePermits(1, "k", 3)
		p.exchange(codec.AppendRelease(nil, g.token, "k"), codec.OpNotHeld)
		p.exchange(codec.AppendExtendWith(nil, g.token, 1000, 8, true, "k"), codec.OpNotHeld)
		p.exchange(codec.AppendRelease(nil, 0, askFor("k", 64)), codec.OpNotHeld) // a probe
		wantLeasesLeft(t, srv, "k", 3, 200*time.Second)
	})
}

func TestAnExtensionOfSeveralPermitsChangesAllOrNone(t *testing.T) {
	forEachServerMode(t, func(t *testing.T, srv *Server) {
		p := dialLevel2(t, srv, "a")
		for freed := range 3 {
			g := p.takePermits(uint64(1+freed), "k", 3)
			p.exchange(codec.AppendExtendWith(nil, g.token, 100, 8, false, g.text), codec.OpExtended)
			wantLeasesLeft(t, srv, "k", 3, 100*time.Second)
			if ok, err := srv.Free(t.Context(), "k", g.holds()[freed]); !ok {
				t.Fatalf("a permit is not freed: %v", err)
			}
			p.exchange(codec.AppendExtendWith(nil, g.token, 1000, 8, true, g.text), codec.OpNotHeld)
			wantLeasesLeft(t, srv, "k", 2, 100*time.Second)
			p.exchange(codec.AppendRelease(nil, g.token, g.text), codec.OpNotHeld)
			awaitNoKeys(t, srv)
		}
	})
}

func TestAFailedWriteRevertsTheKeepOfAllPermits(t *testing.T) {
	path := newStateDir(t)
	srv := startWithStateDir(t, path)
	p := dialLevel2(t, srv, "a")
	g := p.takePermits(1, "k", 3)
	failDiskWrites(t, path)
	p.send(codec.AppendExtendWith(nil, g.token, 6000, 8, true, g.text))
	p.wantExtensionRefused(codec.RefusalUnavailable)
	wantLeasesLeft(t, srv, "k", 3, 200*time.Second)
}

func TestNoPermitOfAWithdrawnGrantStaysLocked(t *testing.T) {
	srv, endWrite := startWithHungWrite(t)
	p, observer := dialLevel2(t, srv, "a"), dialLevel2(t, srv, "observer")
	var operator sync.WaitGroup
	defer operator.Wait()
	defer endWrite()
	const asked = "k  7"
	wantRefusal := func() {
		t.Helper()
		if got := string(p.wantReply(codec.OpBusy).Text); got != asked {
			t.Errorf("the refusal has the text %q, want %q", got, asked)
		}
		awaitNoKeys(t, srv)
	}
	for freed := range 3 {
		p.send(codec.AppendAttempt(nil, &codec.Attempt{Owner: uint64(1 + freed), LeaseSeconds: 200, Limit: 8, WantsSlot: true}, asked))
		awaitHolders(t, observer, "k", 3)
		holds, _ := srv.Holders(t.Context(), "k", 3)
		operator.Go(func() { _, _ = srv.Free(context.Background(), "k", holds[freed].Token) }) // its own answer may wait for the disk
		wantRefusal()
	}
	p.send(acquireFrame(9, 0, 8, asked))
	awaitHolders(t, observer, "k", 3)
	p.send(codec.AppendCancel(nil, 9, asked))
	wantRefusal()
	p.wantReply(codec.OpCancelled)
	for _, l := range srv.loops {
		if got := runOnLoop(l, func() int { return len(l.diskQueue.grantAt) }); got != 0 {
			t.Errorf("%d holds are still indexed as waiting, want none", got)
		}
	}
}

func TestAllPermitsOfAGrantThatHasWaitedForTheDiskExpire(t *testing.T) {
	srv, endWrite := startWithHungWrite(t)
	p := dialLevel2(t, srv, "a")
	p.send(acquireFrame(1, 0, 8, askFor("k", 3)))
	awaitHolders(t, p, "k", 3)
	endWrite()
	p.wantPermits()
	advanceClock(srv, 201*time.Second)
	awaitNoKeys(t, srv)
}

func TestAllPermitsOfAGrantThatCannotLeaveAreReleased(t *testing.T) {
	srv, endWrite := startWithHungWrite(t)
	p, observer := dialLevel2(t, srv, "a"), dialLevel2(t, srv, "observer")
	p.send(acquireFrame(1, 0, 8, askFor("k", 3)))
	awaitHolders(t, observer, "k", 3)
	p.reset()
	awaitTrue(t, "the connection has closed", func() bool {
		open, _ := srv.Connections(t.Context())
		return len(open) == 1
	})
	endWrite()
	awaitNoKeys(t, srv)
}

func TestAFullQuotaRefusesSeveralPermits(t *testing.T) {
	srv := startServer(t, withUsersAAndB(t, ""))
	p := logInLevel2(t, srv, "a")
	p.takePermits(1, "a/other", 4)
	held := p.takePermits(2, "a/k", 6)
	p.exchange(acquireFrame(3, 600, 8, askFor("a/k", 2)), codec.OpBusy)
	p.send(acquireFrame(4, 600, 8, askFor("a/k", 7)))
	awaitWaiters(t, srv, 1)
	p.exchange(codec.AppendRelease(nil, held.token, held.text), codec.OpReleased, codec.OpBusy)
	if got := srv.budgets.Keys.Used(); got != 4 {
		t.Errorf("%d keys count as held, want 4", got)
	}
	awaitNoPermitsInUse(t, srv)
}

// The quota has room for the waiter only once all permits of the ticket before it are free.
func TestAWaiterIsNotRefusedForPermitsThatAreAboutToBeFree(t *testing.T) {
	for name, end := range map[string]func(*Server, *testClient, permitsGrant){
		"release": func(_ *Server, p *testClient, g permitsGrant) { p.send(codec.AppendRelease(nil, g.token, g.text)) },
		"cancel":  func(_ *Server, p *testClient, g permitsGrant) { p.send(codec.AppendCancel(nil, 2, g.text)) },
		"expiry":  func(srv *Server, _ *testClient, _ permitsGrant) { advanceClock(srv, 201*time.Second) },
	} {
		t.Run(name, func(t *testing.T) {
			srv := startServer(t, withUsersAAndB(t, ""))
			p, waiter := logInLevel2(t, srv, "a"), logInLevel2(t, srv, "a")
			other := p.takePermits(1, "a/other", 4)
			p.exchange(codec.AppendExtendWith(nil, other.token, 1000, 8, false, other.text), codec.OpExtended)
			held := p.takePermits(2, "a/k", 6)
			waiter.send(acquireFrame(3, 600, 8, askFor("a/k", 4)))
			awaitWaiters(t, srv, 1)
			end(srv, p, held)
			waiter.wantPermits()
		})
	}
}

func TestAWaiterIsNotRefusedForThePermitsOfAWithdrawnGrant(t *testing.T) {
	dir := mustOpenState(t, newStateDir(t))
	srv := startServer(t, func(c *Config) { withUsersAAndB(t, "")(c); c.State = dir })
	var operator sync.WaitGroup
	defer operator.Wait()
	srv.persister.writeMu.Lock()
	endWrite := sync.OnceFunc(srv.persister.writeMu.Unlock)
	defer endWrite()
	other, p, waiter := logInLevel2(t, srv, "a"), logInLevel2(t, srv, "a"), logInLevel2(t, srv, "a")
	other.send(acquireFrame(1, 0, 8, askFor("a/other", 4)))
	p.send(acquireFrame(2, 0, 8, askFor("a/k", 6)))
	awaitHolders(t, waiter, "a/other", 4)
	awaitHolders(t, waiter, "a/k", 6)
	waiter.send(acquireFrame(3, 600, 8, askFor("a/k", 4)))
	awaitWaiters(t, srv, 1)
	holds, _ := srv.Holders(t.Context(), "a/k", 1)
	operator.Go(func() { _, _ = srv.Free(context.Background(), "a/k", holds[0].Token) }) // its own answer may wait for the disk
	p.wantReply(codec.OpBusy)
	endWrite()
	waiter.wantPermits()
}

// The loop does not run, so no sweep serves a waiter that the release has left behind.
func TestAReleaseOfSeveralPermitsAnswersTheWaiterAtTheLimitOnKeys(t *testing.T) {
	for asked, want := range map[int]shard.Outcome{5: shard.Granted, 6: shard.BusyKeys} {
		l, _ := newUnstartedLoops(t)
		l.srv.budgets.Keys = shard.NewAdmission(10) // it closes at 9
		run := func(key string, c codec.Command) *message {
			m := &message{Command: c}
			l = l.srv.loops[l.srv.address(m, []byte(key))]
			l.execute(m)
			return m
		}
		ask := func(key string, n int) *message {
			return run(key, codec.Command{Verb: codec.VerbAcquire, WaitMillis: 1000, Seconds: 200, Limit: 8, Permits: codec.AskPermits(n)})
		}
		ask("other", 3)
		run("k", codec.Command{Verb: codec.VerbAcquire, Seconds: 200, Limit: 8})
		leaving := ask("k", 4)
		ask("k", asked)
		run("k", codec.Command{Verb: codec.VerbRelease, Token: leaving.Token, Permits: leaving.Permits})
		if got := l.shard.Events(); len(got) != 1 || got[0].Kind != want {
			t.Errorf("the waiter for %d permits gets %+v, want %v", asked, got, want)
		}
	}
}

func TestTheLimitOnKeysRefusesSeveralPermits(t *testing.T) {
	srv := startServer(t, func(c *Config) { c.MaxKeys = 100 }) // it closes at 90
	p := dialLevel2(t, srv, "a")
	p.exchange(acquireFrame(1, 0, 64, askFor("many", 64)), codec.OpGranted)
	p.exchange(acquireFrame(2, 0, 20, askFor("k", 10)), codec.OpGranted)
	p.send(acquireFrame(3, 0, 20, askFor("k", 6)))
	leaving := p.wantPermits()
	p.exchange(acquireFrame(4, 0, 16, askFor("large", 11)), codec.OpBusy)
	p.exchange(acquireFrame(5, 0, 16, askFor("fits", 8)), codec.OpGranted) // the refusal has not closed the admission

	p.send(acquireFrame(6, 600, 20, askFor("k", 9)))
	awaitWaiters(t, srv, 1)
	p.exchange(codec.AppendRelease(nil, leaving.token, leaving.text), codec.OpReleased, codec.OpBusy)
	p.exchange(acquireFrame(7, 0, 20, askFor("k", 8)), codec.OpGranted)
}

func TestPlainPermitsAvoidTheRemaindersOfSlots(t *testing.T) {
	p := dialLevel2(t, startServer(t, nil), "a")
	slot := p.exchange(codec.AppendAttempt(nil, &codec.Attempt{Owner: 1, LeaseSeconds: 200, Limit: 8, WantsSlot: true}, "k"), codec.OpGranted) % 8
	for _, token := range p.takePermits(2, "k", 7).holds() {
		if token%8 == slot {
			t.Errorf("the plain permit %d has the remainder of the slot %d, want another", token, slot)
		}
	}
}

func TestARevertGivesEachPermitItsOwnLeaseBack(t *testing.T) {
	path := newStateDir(t)
	srv := startWithStateDir(t, path)
	p := dialLevel2(t, srv, "a")
	g := p.takePermits(1, "k", 3)
	p.exchange(codec.AppendExtendWith(nil, g.holds()[0], 3000, 8, true, "k"), codec.OpExtended)
	failDiskWrites(t, path)
	p.send(codec.AppendExtendWith(nil, g.token, 6000, 8, true, g.text))
	p.wantExtensionRefused(codec.RefusalUnavailable)
	holds, _ := srv.Holders(t.Context(), "k", 3)
	for i, want := range []time.Duration{3000 * time.Second, 200 * time.Second, 200 * time.Second} {
		if left := time.Until(holds[i].Ends); left > want || left < want-replyTimeout {
			t.Errorf("permit %d has %v left, want %v", i, left, want)
		}
	}
}

func TestAFailedWriteRevertsSeveralExtensionsOfAllPermits(t *testing.T) {
	path := newStateDir(t)
	srv := startWithStateDir(t, path)
	p := dialLevel2(t, srv, "a")
	g := p.takePermits(1, "k", 3)
	failDiskWrites(t, path)
	srv.persister.writeMu.Lock()
	endWrite := sync.OnceFunc(srv.persister.writeMu.Unlock)
	defer endWrite()
	p.send(codec.AppendExtendWith(nil, g.token, 3000, 8, true, g.text))
	p.send(codec.AppendExtendWith(nil, g.token, 6000, 8, true, g.text))
	awaitTrue(t, "both extensions wait for the disk", func() bool {
		holds, _ := srv.Holders(t.Context(), "k", 1)
		return len(holds) == 1 && time.Until(holds[0].Ends) > 3000*time.Second
	})
	endWrite()
	p.wantExtensionRefused(codec.RefusalUnavailable)
	p.wantExtensionRefused(codec.RefusalUnavailable)
	wantLeasesLeft(t, srv, "k", 3, 200*time.Second)
}

func TestTheLedgerHasAllPermitsOfAnUnsentGrant(t *testing.T) {
	l, _ := newUnstartedLoops(t)
	s := &session{state: open, parser: codec.Wire{Protocol: codec.Protocol1Extended, Level2: true}}
	l.reply(s, &message{Command: codec.Command{Keys: []byte("k"), Token: 7, Permits: 0b101}}, codec.StatusGranted)
	var got []permitsGrant
	s.out.unsentGrants(func(key []byte, mask codec.Permits, token uint64) {
		got = append(got, permitsGrant{token, codec.JoinPermits(string(key), mask)})
	})
	if want := []permitsGrant{{7, "k  5"}}; !slices.Equal(got, want) {
		t.Errorf("the unsent grants are %v, want %v", got, want)
	}
}

func TestAShutdownSavesNoPermitOfAnUnsentGrant(t *testing.T) {
	l, _ := newUnstartedLoops(t)
	m := message{Command: codec.Command{Verb: codec.VerbAcquire, Seconds: 200, Limit: 8, Permits: codec.AskPermits(3)}}
	l = l.srv.loops[l.srv.address(&m, []byte("k"))]
	l.now = l.srv.clock()
	l.execute(&m)
	l.queueAnswer(&queuedAnswer{message: m})
	if got := l.srv.budgets.Keys.Used(); got != 3 {
		t.Fatalf("%d holds exist before the shutdown, want 3", got)
	}
	l.srv.releaseUnsent()
	if got := l.srv.budgets.Keys.Used(); got != 0 {
		t.Errorf("%d holds would be saved, want none", got)
	}
}

func TestARequestCountsOncePerPermitAgainstTheReleasesInFlight(t *testing.T) {
	srv, log := startLeader(t, 1, func(c *Config) { c.Access = newPolicy(t, "", "a") })
	p := logInLevel2(t, srv, "a")
	p.send(acquireFrame(1, 0, 64, askFor("a/k", 64)))
	p.send(codec.AppendCancel(nil, 2, askFor("a/k", 64)))
	awaitTrue(t, "the cancel counts 64 times", func() bool { return srv.budgets.Releases.Used() == 64 })
	user := &srv.access.rules.Load().tenants["a"].budgets[releasePermit]
	awaitTrue(t, "the cancel counts 64 times against its user", func() bool { return user.used.Load() == 64 })
	if got := srv.budgets.Acquires.Used(); got != 1 {
		t.Errorf("the acquire counts %d times, want once", got)
	}
	log.confirmFromNowOn()
	g := p.wantPermits()
	p.wantReply(codec.OpCancelled)
	p.exchange(codec.AppendRelease(nil, g.token, g.text), codec.OpReleased)
	awaitNoKeys(t, srv)
	awaitNoPermitsInUse(t, srv)
}

func TestSeveralPermitsAllocateNothing(t *testing.T) {
	srv := startServer(t, func(c *Config) { c.Loops = 1 })
	p := dialLevel2(t, srv, "a")
	acquire, release, reply := acquireFrame(1, 0, 8, askFor("k", 3)), make([]byte, 0, 64), make([]byte, 64)
	pair := func() {
		var grant codec.Reply2
		_, _ = p.Write(acquire)
		n, _ := p.Read(reply)
		if _, err := codec.ParseReply2(reply[:n], &grant); err != nil || grant.Op != codec.OpGranted {
			t.Fatalf("the reply is %q (error: %v), want a grant", string(reply[:n]), err)
		}
		_, _ = p.Write(codec.AppendRelease(release, grant.Token, grant.Text))
		_, _ = p.Read(reply)
	}
	if got := steadyStateAllocs(pair); got != 0 {
		t.Errorf("a pair makes %v allocations, want none", got)
	}
}
