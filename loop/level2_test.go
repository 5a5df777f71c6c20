package loop

import (
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"ticketing.example/cluster/replica"
	"ticketing.example/codec"
	"ticketing.example/lease"
)

// dial2 returns a connection of level 2.
func dial2(t testing.TB, srv *Server, name string, channel, generation uint32) *peer {
	t.Helper()
	p := dialAs(t, srv, name)
	p.do(codec.AppendHello2(nil, channel, generation), codec.OpWelcome)
	return p
}

func (p *peer) wantRefusal(why codec.Refusal) {
	p.t.Helper()
	if p.want(codec.OpRefused); p.last.Refusal != why || p.last.Request != codec.OpExtend {
		p.t.Fatalf("%+v, want reason %d", p.last, why)
	}
}

func (p *peer) inspect(key string) codec.Inspection {
	p.t.Helper()
	p.do(codec.AppendInspect(nil, 9, key), codec.OpInspected)
	return *p.last.Inspection
}

// failDisk makes every write of a state directory fail until the test ends, or repair is called.
func failDisk(t *testing.T, path string) (repair func()) {
	eventually(t, "no state can be written", func() bool { return os.MkdirAll(path+"/state.new/x", 0o700) == nil })
	repair = func() { os.RemoveAll(path + "/state.new") }
	t.Cleanup(repair)
	return repair
}

func TestNewConnectionReplacesItsChannel(t *testing.T) {
	eachMode(t, func(t *testing.T, srv *Server) {
		first, sibling, stranger := dial2(t, srv, "a", 0, 1), dial2(t, srv, "a", 1, 1), dial2(t, srv, "b", 0, 1)
		first.do(acquireWith(1, 0, 1, "k"), codec.OpGranted)
		first.do(acquireWith(2, 600, 1, "k"))
		wantWaiters(t, srv, 1)
		third := dial2(t, srv, "a", 0, 3)
		first.wantEnd()
		wantWaiters(t, srv, 0)
		second := dialAs(t, srv, "a")
		second.do(codec.AppendHello2(nil, 0, 2))
		second.wantEnd()
		for _, p := range []*peer{third, sibling, stranger} {
			if got := p.inspect("k"); got.Holders != 1 || got.Own != (p != stranger) || !slices.Equal(got.Names, []string{"a"}) {
				t.Errorf("%+v", got)
			}
			p.do(codec.AppendHello2(nil, 5, 5))
			p.wantError("bad_request")
			p.Close()
		}
		eventually(t, "no channel is left", func() bool {
			srv.channels.mu.Lock()
			defer srv.channels.mu.Unlock()
			return len(srv.channels.entries) == 0
		})
	})
}

func TestCancelOnTheNextConnectionIsFinal(t *testing.T) {
	srv := startServer(t, nil)
	old, next := dial2(t, srv, "a", 0, 1), dialAs(t, srv, "a") // on loops 0 and 1
	key := keysOf(srv.loops[1], 1)[0]
	goOn := stall(t, srv.loops[0])
	old.do(acquireWith(1, 0, 1, key))
	next.do(codec.AppendCancel(codec.AppendHello2(nil, 0, 2), 1, key))
	eventually(t, "the hello waits", func() bool {
		return queryLoop(srv.loops[1], func() bool { return srv.loops[1].slots[0].session.pause == untilReplaced })
	})
	goOn()
	next.do(nil, codec.OpWelcome, codec.OpCancelled)
	if got := next.inspect(key); got.Holders != 0 {
		t.Errorf("the acquire came after its cancel: %+v", got)
	}
}

func TestLateRenewalDoesNotShortenAKeptHold(t *testing.T) {
	eachMode(t, func(t *testing.T, srv *Server) {
		p, released := dial2(t, srv, "a", 0, 1), dialAs(t, srv, "a")
		token := p.do(acquireWith(1, 0, 1, "k"), codec.OpGranted)
		p.do(codec.AppendExtendWith(nil, token, 3000, 1, true, "k"), codec.OpExtended)
		p.do(codec.AppendRenew(nil, token, 100, 1, "k"), codec.OpExtended)
		released.do(codec.AppendExtendWith(nil, token, 100, 1, false, "k"), codec.OpExtended)
		if got := p.inspect("k"); !got.Kept || got.LeftMillis < 2000_000 {
			t.Errorf("after renewals: %+v", got)
		}
		p.do(codec.AppendExtendWith(nil, token, 100, 1, false, "k"), codec.OpExtended)
		if got := p.inspect("k"); got.Kept || got.LeftMillis > 100_000 {
			t.Errorf("after an extension that shortens: %+v", got)
		}
	})
}

func TestAnswersAboutATokenKeepTheirOrder(t *testing.T) {
	srv := startOn(t, stateDir(t))
	set, keys := setOf(srv)
	for p, tooLong := range map[*peer]codec.Op{dialAs(t, srv, "a"): codec.OpNotHeld, dial2(t, srv, "b", 0, 1): codec.OpRefused} {
		for _, keys := range append(keys, set) {
			token := p.do(acquireWith(1, 0, 1, keys), codec.OpGranted)
			srv.persister.writeMu.Lock() // a slow write
			for _, seconds := range []uint32{300, 100_000, 100, 100} {
				p.do(codec.AppendExtendWith(nil, token, seconds, 1, false, keys))
			}
			p.release(token, keys)
			p.release(token, keys)
			p.release(0, keys)
			first := p.next()
			if srv.persister.writeMu.Unlock(); first.Token != 0 {
				t.Fatalf("%c overtakes an answer that waits for the disk", first.Op)
			}
			p.do(nil, codec.OpExtended, tooLong, codec.OpExtended, codec.OpExtended, codec.OpReleased, codec.OpNotHeld)
		}
	}
}

func TestAnswerWaitsForItsOwnWrite(t *testing.T) {
	srv := startOn(t, stateDir(t))
	p, l := dial2(t, srv, "a", 0, 1), srv.loops[0]
	key := keysOf(l, 1)[0]
	token := p.token(0, 200, key)
	srv.persister.writeMu.Lock()
	defer srv.persister.writeMu.Unlock()
	p.extend(token, 600, key)
	p.inspect(key)
	if waiting := queryLoop(l, func() int { l.handleWritten(0, false); return len(l.diskQueue.answers) }); waiting != 1 {
		t.Error("a write that began before the extension answers it")
	}
}

func TestOnlyTheGrantOfALongerLeaseWaitsForTheDisk(t *testing.T) {
	path := stateDir(t)
	srv := startOn(t, path)
	p := dial2(t, srv, "a", 0, 1)
	token := p.token(0, 100, "held")
	srv.persister.writeMu.Lock()
	p.acquire(2, 0, 150, "free")
	p.acquire(3, 200, 150, "held")
	p.do(codec.AppendRelease(nil, token, "held"), codec.OpReleased)
	p.release(0, "held")
	p.inspect("held")
	p.wantSilence(srv)
	srv.persister.writeMu.Unlock()
	var ofHeld []codec.Op
	for range 3 {
		if r := p.next(); string(r.Text) == "held" {
			ofHeld = append(ofHeld, r.Op)
		}
	}
	if pause := pauseOnDisk(t, path); string(ofHeld) != "AN" || pause != 150*time.Second {
		t.Errorf("replies %q, and a pause of %v", ofHeld, pause)
	}
	failDisk(t, path)
	p.do(acquireWith(4, 0, 1, "a b"), codec.OpBusy)
	if got := p.inspect("b"); got.Holders != 0 {
		t.Errorf("a refused grant holds its key: %+v", got)
	}
}

func TestFailingDiskIsNotALostLock(t *testing.T) {
	path := stateDir(t)
	srv := startOn(t, path)
	p, other := dial2(t, srv, "a", 0, 1), dial2(t, srv, "a", 1, 1)
	p.token(0, 200, "long")
	token := p.token(0, 100, "k")
	repair := failDisk(t, path)
	srv.persister.writeMu.Lock()
	srv.persister.failing.Store(false) // an earlier write may have met the failure
	p.do(codec.AppendRenew(nil, token, 600, 1, "k"))
	p.inspect("k")
	other.do(codec.AppendRenew(nil, token, 200, 1, "k")) // this renewal relies on the previous one
	other.inspect("k")
	srv.persister.writeMu.Unlock()
	p.wantRefusal(codec.RefusalUnavailable)
	other.wantRefusal(codec.RefusalUnavailable)
	p.do(codec.AppendRenew(nil, token, 600, 1, "k"))
	p.wantRefusal(codec.RefusalUnavailable)
	p.do(codec.AppendRenew(nil, token+1, 600, 1, "k"), codec.OpNotHeld)
	if got := srv.Snapshot(t.Context(), 0).StateError; !strings.Contains(got, path) {
		t.Errorf("operators are told %q", got)
	}
	repair()
	eventually(t, "the disk works", func() bool { return !srv.persister.failing.Load() && srv.persister.errorText() == "" })
	p.do(codec.AppendRenew(nil, token, 600, 1, "k"), codec.OpExtended)
}

func TestRefusedExtensionLeavesAHoldKept(t *testing.T) {
	path := stateDir(t)
	srv := startOn(t, path)
	p := dial2(t, srv, "a", 0, 1)
	kept, working := p.token(0, 200, "kept"), p.token(0, 200, "working")
	p.do(codec.AppendExtendWith(nil, kept, 3000, 1, true, "kept"), codec.OpExtended)
	failDisk(t, path)
	srv.persister.writeMu.Lock()
	srv.persister.failing.Store(false) // an earlier write may have met the failure
	for key, token := range map[string]uint64{"kept": kept, "working": working} {
		p.do(codec.AppendExtendWith(nil, token, 6000, 1, true, key))
		p.inspect(key)
	}
	srv.persister.writeMu.Unlock()
	p.wantRefusal(codec.RefusalUnavailable)
	p.wantRefusal(codec.RefusalUnavailable)
	dialAs(t, srv, "a").do(codec.AppendExtendWith(nil, kept, 100, 1, false, "kept"), codec.OpExtended) // a late renewal
	if got := p.inspect("kept"); !got.Kept || got.LeftMillis < 2000_000 || got.LeftMillis > 3000_000 || p.inspect("working").Kept {
		t.Errorf("%+v, or the other hold is kept", got)
	}
}

func TestRequestsWaitWhileTheirSetComesBack(t *testing.T) {
	path := stateDir(t)
	srv := startOn(t, path)
	set, _ := setOf(srv)
	token := dialAs(t, srv, "a").do(acquireWith(1, 0, 1, set), codec.OpGranted)
	extend := codec.AppendExtendWith(nil, token, 240, 1, false, set)
	dialAs(t, startOn(t, crashed(t, path)), "a").do(codec.AppendRelease(slices.Concat(extend, extend), token, set),
		codec.OpExtended, codec.OpExtended, codec.OpReleased)
}

func TestHolderWithoutALimitIsNeverDisplaced(t *testing.T) {
	path := stateDir(t)
	p := dialAs(t, startOn(t, path), "a")
	one, two := p.do(acquireWith(1, 0, 3, "pool"), codec.OpGranted), p.do(acquireWith(2, 0, 3, "pool"), codec.OpGranted)
	path = crashed(t, path)
	dial2(t, startOn(t, path), "a", 0, 1).do(codec.AppendExtendWith(nil, one, 240, 0, false, "pool"), codec.OpExtended)
	for range 2 { // the lease outlasts the pause, so each start must store it again
		path = crashed(t, path)
		p = dial2(t, startOn(t, path), "a", 0, 1)
		p.do(codec.AppendExtendWith(nil, two, 240, 3, false, "pool"), codec.OpNotHeld)
	}
}

func TestRepeatedAttemptsKeepTheirPlace(t *testing.T) {
	eachMode(t, func(t *testing.T, srv *Server) {
		p := dial2(t, srv, "a", 0, 1)
		token := p.token(0, 200, "k")
		for _, hours := range []uint32{0, 2, 3, 1} {
			p.do(codec.AppendAttempt(nil, &codec.Attempt{Owner: uint64(hours), WaitMillis: 1e6, WaitedMillis: hours * 3600_000, Limit: 1, LeaseSeconds: 200}, "k"))
		}
		for _, owner := range []uint64{3, 2, 1, 0} {
			if token = p.do(codec.AppendRelease(nil, token, "k"), codec.OpReleased, codec.OpGranted); p.last.Owner != owner {
				t.Fatalf("owner %d is granted before %d", p.last.Owner, owner)
			}
		}
	})
}

func TestTimeInBuffersCountsAsWaited(t *testing.T) {
	var clock channelEntry
	for _, c := range []struct{ arrived, sent, delay uint32 }{
		{1000, 1<<32 - 5, 0}, {1500, 5, 490}, {1600, 700, 0}, {1700, 700, 100}, {20_000, 18_000, 0},
	} {
		if got := clock.delayMillis(lease.Instant(c.arrived)*1e6, c.sent); got != c.delay {
			t.Errorf("%+v: %d ms", c, got)
		}
	}
}

func TestMixedLimitsSurviveACrash(t *testing.T) {
	path := stateDir(t)
	p := dial2(t, startOn(t, path), "a", 0, 1)
	mixing := func(limit uint16) []byte {
		return codec.AppendAttempt(nil, &codec.Attempt{Limit: limit, LeaseSeconds: 200, MixLimits: true}, "pool")
	}
	small := p.do(acquireWith(1, 0, 2, "pool"), codec.OpGranted)
	p.do(acquireWith(2, 0, 5, "pool"), codec.OpTimeout)
	p.do(mixing(codec.LimitShared), codec.OpTimeout)
	p.do(codec.AppendRenew(nil, p.do(mixing(5), codec.OpGranted), 600, 5, "pool"), codec.OpExtended)
	p.do(mixing(5), codec.OpTimeout)
	p = dial2(t, startOn(t, crashed(t, path)), "a", 0, 1)
	p.do(codec.AppendRenew(nil, small, 600, 2, "pool"), codec.OpExtended)
	if got := p.inspect("pool"); got.Holders != 2 || got.Limit != 2 || got.LargestLimit != 5 || !got.Paused {
		t.Errorf("%+v", got)
	}
}

func TestFormerLeaderRedirectsEverySession(t *testing.T) {
	srv, _ := startLeader(t, 1, nil)
	var all []*peer
	for range 3 * redirectsPerTurn {
		all = append(all, dial(t, srv))
	}
	srv.Depose(srv.Leading(), replica.Deposed{Leader: "next:5225"})
	for _, p := range all {
		p.want(codec.OpMoved)
	}
}
