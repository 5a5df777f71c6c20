package loop

import (
	"os"
	"slices"
	"testing"
	"time"

	"ticketing.example/codec"
	"ticketing.example/internal/statedir"
)

func startOn(t *testing.T, path string) *Server {
	t.Helper()
	dir := openState(t, path)
	return startServer(t, func(c *Config) { c.State, c.Loops, c.MaxHold = dir, 3, 24*time.Hour })
}

// pauseOnDisk returns the pause that a crash at this moment leads to.
func pauseOnDisk(t *testing.T, path string) time.Duration {
	t.Helper()
	plan, _, err := openState(t, crashed(t, path)).Read(func(statedir.Lock) {})
	if err != nil {
		t.Fatal(err)
	}
	return plan.Pause
}

func TestLongLeaseSurvivesCrashesAndResume(t *testing.T) {
	path := stateDir(t)
	srv := startOn(t, path)
	set, keys := setOf(srv)
	p := dialAs(t, srv, "cron")
	p.do(codec.AppendExtend(nil, 1, 240, "refused"), codec.OpNotHeld)
	tokens := map[string]uint64{}
	for keys, limit := range map[string]uint16{"x": 1, "released": 1, "pool": 2, set: 1} {
		tokens[keys] = p.do(acquireWith(1, 0, limit, keys), codec.OpGranted)
		p.do(codec.AppendExtendWith(nil, tokens[keys], 80000, limit, true, keys), codec.OpExtended)
	}
	p.do(codec.AppendRelease(nil, tokens["released"], "released"), codec.OpReleased)
	if pause := pauseOnDisk(t, path); pause != 200*time.Second {
		t.Fatalf("other keys would pause for %v", pause)
	}
	for range 2 {
		path = crashed(t, path)
		srv = startOn(t, path)
	}
	p = dialAs(t, srv, "other")
	p.do(acquireWith(1, 0, 1, "x"), codec.OpTimeout)
	p.do(acquireWith(1, 0, 1, "released"), codec.OpUnavailable)
	p.do(acquireWith(1, 0, 2, "pool"), codec.OpUnavailable)
	if _, err := srv.Resume(); err != nil {
		t.Fatal(err)
	}
	letPass(srv, 79000*time.Second)
	p.do(acquireWith(1, 0, 1, "released"), codec.OpGranted)
	p.do(acquireWith(1, 0, 2, "pool"), codec.OpGranted)
	for _, key := range append(keys, "x", "pool") {
		p.do(acquireWith(1, 0, 2, key), codec.OpTimeout)
		if l, _, _, _ := srv.Lock(t.Context(), key, 0); l.Name != "cron" || !l.Kept {
			t.Errorf("operators see %+v", l)
		}
	}
	letPass(srv, 1001*time.Second)
	wantNoKeys(t, srv)
}

func TestSecondCrashHasTheRestOfThePause(t *testing.T) {
	path := stateDir(t)
	token := dial(t, startOn(t, path)).token(0, 200, "k")
	path = crashed(t, path)
	srv := startOn(t, path)
	p := dial(t, srv)
	p.do(codec.AppendExtend(nil, token, 250, "k"), codec.OpExtended)
	p.acquire(1, 255, 250, "free")
	wantWaiters(t, srv, 1)
	letPass(srv, 100*time.Second)
	eventually(t, "the disk counts down", func() bool { time.Sleep(50 * time.Millisecond); return pauseOnDisk(t, path) <= 100*time.Second })
	srv = startOn(t, crashed(t, path))
	if l, _, _, _ := srv.Lock(t.Context(), "k", 0); l.Token != token || !l.Ends.After(srv.PausedUntil()) {
		t.Errorf("the lease that outlasts the pause is lost: %+v", l)
	}
}

// A holder that comes back would otherwise wait for a countdown's write and then for its own.
func TestCountdownLeavesASlowDiskToHolders(t *testing.T) {
	path := stateDir(t)
	dial(t, startOn(t, path)).token(0, 200, "k")
	srv := startOn(t, crashed(t, path))
	for took, atLeast := range map[time.Duration]time.Duration{0: 0, 2400 * time.Millisecond: 15 * time.Second, 30 * time.Second: 0} {
		k, left := &persister{srv: srv, writeTime: took}, srv.pauseLeft()
		if next := k.nextCountdown(); next < atLeast || next > max(rewriteInterval, min(8*took, left-2*took)) {
			t.Errorf("writes of %v, %v left: the next one in %v", took, left, next)
		}
	}
}

func TestPauseFollowsTheLeasesOfTheLastMinutes(t *testing.T) {
	path := stateDir(t)
	srv := startOn(t, path)
	p := dial(t, srv)
	p.token(0, 250, "k")
	p.acquire(1, 255, 40, "k")
	wantWaiters(t, srv, 1)
	for _, want := range []time.Duration{250, 250, 250, 250, 250, 250, 40, 40} {
		if srv.persister.lowerCoveredLease(t.Context()) {
			_ = srv.persister.write()
		}
		if got := pauseOnDisk(t, path); got != want*time.Second {
			t.Fatalf("the pause would be %v, want %d s", got, want)
		}
	}
	if p.token(0, 41, "b"); pauseOnDisk(t, path) != 41*time.Second {
		t.Error("a longer lease is granted that the disk does not know of")
	}
}

func TestSharedHoldsAndSetsComeBackAfterACrash(t *testing.T) {
	path := stateDir(t)
	srv := startOn(t, path)
	set, keys := setOf(srv)
	p := dialAs(t, srv, "a")
	ofSet := p.do(acquireWith(1, 0, 1, set), codec.OpGranted)
	one, two := p.do(acquireWith(2, 0, 3, "pool"), codec.OpGranted), p.do(acquireWith(3, 0, 3, "pool"), codec.OpGranted)
	srv = startOn(t, crashed(t, path))
	p = dialAs(t, srv, "a")
	p.do(codec.AppendExtendWith(nil, one, 240, 0, false, "pool"), codec.OpNotHeld)
	p.do(codec.AppendExtendWith(nil, two, 240, 3, false, "pool"), codec.OpExtended)
	p.do(codec.AppendExtendWith(nil, one, 240, 3, false, "pool"), codec.OpExtended)
	p.do(codec.AppendExtendWith(nil, ofSet, 240, 1, false, set), codec.OpExtended)
	p.do(acquireWith(4, 600, 3, "pool"))
	wantWaiters(t, srv, 1)
	p.wantSilence(srv) // a third holder may be unknown
	if _, err := srv.Resume(); err != nil {
		t.Fatal(err)
	}
	p.want(codec.OpGranted)
	p.do(acquireWith(5, 0, 3, "pool"), codec.OpTimeout)
	p.do(acquireWith(6, 0, 1, keys[2]), codec.OpTimeout)
	p.do(codec.AppendRelease(nil, ofSet, set), codec.OpReleased)
	p.do(acquireWith(6, 0, 1, keys[2]), codec.OpGranted)
}

func TestPlannedRestartKeepsASet(t *testing.T) {
	path := stateDir(t)
	var token uint64
	life(t, path, func(t *testing.T, srv *Server) {
		token = dialAs(t, srv, "a").do(acquireWith(1, 0, 1, "a b c d"), codec.OpGranted)
	})
	srv := startOn(t, path) // the new server has another number of loops
	p := dialAs(t, srv, "b")
	p.do(acquireWith(1, 0, 1, "d"), codec.OpTimeout)
	p.do(codec.AppendRelease(nil, token, "a"), codec.OpNotHeld)
	p.do(codec.AppendRelease(nil, token, "a b c d"), codec.OpReleased)
	wantNoKeys(t, srv)
}

func TestExtensionWaitsForTheDiskAlone(t *testing.T) {
	path := stateDir(t)
	srv := startOn(t, path)
	p := dial(t, srv)
	token := p.token(0, 200, "k")
	srv.persister.writeMu.Lock() // a slow write
	p.extend(token, 600, "k")
	p.token(0, 200, "other")
	p.wantSilence(srv)
	wantNothingLeft(t, srv)
	srv.persister.writeMu.Unlock()
	p.want(codec.OpExtended)

	before, _, _, _ := srv.Lock(t.Context(), "k", 0)
	eventually(t, "no state can be written", func() bool { return os.MkdirAll(path+"/state.new/x", 0o700) == nil })
	defer os.RemoveAll(path + "/state.new")
	p.do(codec.AppendExtend(nil, token, 6000, "k"), codec.OpNotHeld)
	if after, _, _, _ := srv.Lock(t.Context(), "k", 0); !after.Ends.Equal(before.Ends) {
		t.Errorf("a refused extension moved the expiry from %v to %v", before.Ends, after.Ends)
	}
}

func TestFirstTokenNeverLowersTheCounter(t *testing.T) {
	path := stateDir(t)
	for _, c := range []struct{ first, want uint64 }{{1000, 1000}, {5, 1002}, {2000, 2000}} {
		t.Run("life", func(t *testing.T) {
			dir := openState(t, path)
			p := dial(t, startServer(t, func(cfg *Config) { cfg.State, cfg.FirstToken = dir, c.first }))
			if got := p.token(0, 200, t.Name()); got != c.want {
				t.Errorf("FIRST_TOKEN=%d: token %d, want %d", c.first, got, c.want)
			}
		})
	}
}

// A write that seems to have failed may still reach the disk, so N would be false.
func TestShorterLeaseIsNotReverted(t *testing.T) {
	path := stateDir(t)
	p := dial(t, startOn(t, path))
	token := p.token(0, 200, "k")
	p.do(codec.AppendExtend(nil, token, 6000, "k"), codec.OpExtended)
	eventually(t, "no state can be written", func() bool { return os.MkdirAll(path+"/state.new/x", 0o700) == nil })
	defer os.RemoveAll(path + "/state.new")
	p.do(codec.AppendExtend(nil, token, 300, "k"), codec.OpExtended)
}

func TestFreedHoldIsOffTheDisk(t *testing.T) {
	path := stateDir(t)
	srv := startOn(t, path)
	p := dial(t, srv)
	for range 20 {
		token := p.token(0, 200, "k")
		p.do(codec.AppendExtend(nil, token, 6000, "k"), codec.OpExtended)
		freed, err := srv.Free(t.Context(), "k", token)
		if freed {
			_, _, err = openState(t, crashed(t, path)).Read(func(l statedir.Lock) { t.Fatalf("a crash would restore %q", l.Key) })
		}
		if !freed || err != nil {
			t.Fatalf("freed: %v, %v", freed, err)
		}
	}
}

// Nothing else on the disk covers a lease that outlasts the pause.
func TestLockOfAPlannedRestartInAPauseSurvivesACrash(t *testing.T) {
	path := stateDir(t)
	d := openState(t, path)
	if err := d.Write(statedir.Plan{Tokens: 9, Pause: 100 * time.Second}, slices.Values([]statedir.Lock{{Key: []byte("k"), Token: 7, Lease: 240}})); err != nil {
		t.Fatal(err)
	}
	d.Close()
	startOn(t, path)
	if l, _, _, _ := startOn(t, crashed(t, path)).Lock(t.Context(), "k", 0); l.Token != 7 {
		t.Errorf("the lock is lost: %+v", l)
	}
}
