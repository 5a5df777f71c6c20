package loop

import (
	"context"
	"hash/maphash"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/sys/unix"

	"ticketing.example/codec"
	"ticketing.example/internal/replica"
	"ticketing.example/internal/statedir"
	"ticketing.example/lease"
	"ticketing.example/shard"
)

// A planned restart keeps every lock: no other client gets the key, and the token
// still releases it. Later tokens are greater.
func TestPlannedRestart(t *testing.T) {
	path, tokens := newStateDir(t), map[string]uint64{}
	keys := []string{"a", "b", "c", "d", "e"}
	for range 3 {
		runServerThenStop(t, path, func(t *testing.T, srv *Server) {
			p := dial(t, srv)
			if plan, _, err := mustOpenState(t, copyAsIfCrashed(t, path)).Read(nil); err != nil || len(tokens) > 0 && plan.Pause != 250*time.Second {
				t.Errorf("%+v, %v: after a crash clients would still hold the restored locks", plan, err)
			}
			for _, key := range keys {
				if old, held := tokens[key]; held {
					p.sendAcquire(2, 0, 1, key)
					p.wantReply(codec.OpTimeout)
					p.sendRelease(old, key)
					p.wantReply(codec.OpReleased)
				}
				token := p.mustAcquire(0, 250, key)
				for _, earlier := range tokens {
					if token <= earlier {
						t.Errorf("token %d after %d", token, earlier)
					}
				}
				tokens[key] = token
			}
		})
	}
}

// After a crash, no key is granted for as long as the longest lease before it, or until Resume. Then the waiters are
// granted. Tokens from before the crash release nothing.
func TestGrantsPauseAfterACrash(t *testing.T) {
	path := newStateDir(t)
	var old uint64
	var left string
	runServerThenStop(t, path, func(t *testing.T, srv *Server) {
		p := dial(t, srv)
		old = p.mustAcquire(0, 60, "a")
		p.mustAcquire(0, 7, "b")
		left = copyAsIfCrashed(t, path)
	})
	for range 2 { // the second one crashes during the pause of the first
		runServerThenStop(t, left, func(t *testing.T, srv *Server) {
			if left := srv.pauseLeft(); left < 50*time.Second || left > 60*time.Second {
				t.Fatalf("the pause is %v", left)
			}
			if d := srv.Snapshot(t.Context(), 0).PausedUntil.Sub(srv.start); d <= 50*time.Second || d > 61*time.Second {
				t.Errorf("operators are told that it ends %v after the start", d)
			}
			p := dial(t, srv)
			p.sendAcquire(1, 0, 5, "free")
			p.wantReply(codec.OpTimeout)
			p.sendRelease(old, "a")
			p.wantReply(codec.OpNotHeld)
			p.sendAcquire(1, 200, 5, "a")
			p.sendAcquire(2, 0, 5, "a")
			p.wantReply(codec.OpTimeout)
			left = copyAsIfCrashed(t, left)
			advanceClock(srv, srv.pauseLeft()-2*rewriteInterval)
			srv.persister.wake()
			awaitTrue(t, "tokens are reserved", srv.persister.granting.Load)
			advanceClock(srv, 2*rewriteInterval)
			if r := p.mustReadReply(); r.Op != codec.OpGranted || r.Owner != 1 || r.Token <= old+tokenBlock/2 {
				t.Errorf("after the pause: %c for owner %d, token %d after %d", r.Op, r.Owner, r.Token, old)
			}
			p.mustAcquire(0, 5, "free")
		})
	}
	runServerThenStop(t, left, func(t *testing.T, srv *Server) {
		p := dial(t, srv)
		p.sendAcquire(1, 200, 5, "a")
		awaitTrue(t, "it waits", func() bool { return srv.budgets.Waiters.Used() == 1 })
		if was, err := srv.Resume(); !was || err != nil {
			t.Errorf("Resume: %v, %v", was, err)
		}
		p.wantReply(codec.OpGranted)
		if was, err := srv.Resume(); was || err != nil {
			t.Errorf("Resume again: %v, %v", was, err)
		}
		awaitTrue(t, "a crash leads to a short pause only", func() bool {
			plan, _, err := mustOpenState(t, copyAsIfCrashed(t, left)).Read(func(statedir.Lock) {})
			return err == nil && plan.Pause == 5*time.Second
		})
	})
}

// After a planned restart during the pause, the rest of the pause follows.
func TestPlannedRestartDuringPause(t *testing.T) {
	path := newStateDir(t)
	d := mustOpenState(t, path)
	if err := d.Write(statedir.Plan{Tokens: 1, Pause: 100 * time.Second}, nil); err != nil {
		t.Fatal(err)
	}
	d.Close()
	for _, want := range []time.Duration{100 * time.Second, 60 * time.Second, 20 * time.Second, 0} {
		runServerThenStop(t, path, func(t *testing.T, srv *Server) {
			if left := srv.pauseLeft(); left > want || left < want-20*time.Second {
				t.Errorf("the pause is %v, want %v", left, want)
			}
			advanceClock(srv, 40*time.Second)
		})
	}
}

// Before a client has a lease that is longer than any before, the disk knows of it.
func TestLongestLeaseIsOnDisk(t *testing.T) {
	path := newStateDir(t)
	runServerThenStop(t, path, func(t *testing.T, srv *Server) {
		p := dial(t, srv)
		longest := uint8(0)
		for _, lease := range []uint8{1, 30, 2, 31, 250, 249} {
			p.mustAcquire(0, lease, string('a'+rune(lease%26)))
			longest = max(longest, lease)
			plan, _, err := mustOpenState(t, copyAsIfCrashed(t, path)).Read(func(statedir.Lock) {})
			if err != nil || plan.Pause != time.Duration(longest)*time.Second {
				t.Errorf("after a lease of %d s the pause would be %v, error %v", lease, plan.Pause, err)
			}
		}
	})
}

// The longest lease that may be granted never exceeds the stored pause, even if longer ones are requested during a
// write.
func TestLeaseAskedForDuringAWrite(t *testing.T) {
	path := newStateDir(t)
	srv := &Server{budgets: shard.NewBudgets(1, 1), start: time.Now()}
	k := &persister{srv: srv, dir: mustOpenState(t, path), work: make(chan struct{}, 1)}
	go func() {
		for seconds := uint32(1); t.Context().Err() == nil; seconds++ {
			k.requestCover(seconds)
		}
	}()
	for range 10 {
		if err := k.write(); err != nil {
			t.Fatal(err)
		}
		granted := lease.Seconds(k.coveredLease.Load())
		if plan, _, err := mustOpenState(t, copyAsIfCrashed(t, path)).Read(nil); err != nil || granted > plan.Pause {
			t.Fatalf("leases of up to %v are granted, and after a crash the pause would be %v; %v", granted, plan.Pause, err)
		}
	}
}

// A disk that hangs delays only leases that are longer than all before, and for at most
// diskTimeout. When it works again, all is as before.
func TestDiskHangs(t *testing.T) {
	t.Parallel()
	for range 3 { // the machine may stall, too
		if !hungDiskDelaysOtherClient(t) {
			return
		}
	}
	t.Error("the disk holds up another client")
}

// hungDiskDelaysOtherClient hangs the disk, and checks that a longer lease gets "busy" until the disk works again. It
// reports whether a client that needs no write was delayed.
func hungDiskDelaysOtherClient(t *testing.T) (heldUp bool) {
	path := newStateDir(t)
	runServerThenStop(t, path, func(t *testing.T, srv *Server) {
		p, other, third := dial(t, srv), dial(t, srv), dial(t, srv) // the third is on the loop of the first
		p.mustAcquire(0, 100, "a")
		// A pipe without a reader: the next write does not return.
		pipe := filepath.Join(path, "state.new")
		awaitTrue(t, "the disk has written the last state", func() bool { return unix.Mkfifo(pipe, 0o600) == nil })
		asked := time.Now()
		p.sendAcquire(1, 0, 101, "b")
		p.sendAcquire(2, 0, 100, "c") // behind it on the same connection
		third.sendAcquire(1, 0, 101, "b")
		for i := range 100 {
			other.sendRelease(other.mustAcquire(0, 100, "d"), "d")
			other.wantReply(codec.OpReleased)
			if i == 0 {
				heldUp = time.Since(asked) > diskTimeout
			}
		}
		p.wantReply(codec.OpBusy)
		if took := time.Since(asked); took < diskTimeout {
			t.Errorf("busy after %v", took)
		}
		third.wantReply(codec.OpBusy)
		refused := uint64(0)
		for _, l := range srv.loops {
			refused += runOnLoop(l, func() uint64 { return l.busyState })
		}
		if refused == 0 {
			t.Error("no acquire is counted as refused because of the disk")
		}
		p.wantReply(codec.OpGranted)
		reader, err := os.Open(pipe) // the write fails: a pipe cannot be synced
		if err != nil {
			t.Fatal(err)
		}
		defer reader.Close()
		awaitTrue(t, "the lease is granted", func() bool {
			p.sendAcquire(3, 0, 101, "b")
			return p.mustReadReply().Op == codec.OpGranted
		})
	})
	// The graceful stop has saved all three locks.
	var keys []string
	if _, _, err := mustOpenState(t, path).Read(func(l statedir.Lock) { keys = append(keys, string(l.Key)) }); err != nil {
		t.Fatal(err)
	}
	if slices.Sort(keys); !slices.Equal(keys, []string{"a", "b", "c"}) {
		t.Errorf("locks saved: %q", keys)
	}
	return heldUp
}

// When the reserved tokens are used up and no more can be reserved, the answer is busy.
func TestBusyWhenNoTokensCanBeReserved(t *testing.T) {
	runServerThenStop(t, newStateDir(t), func(t *testing.T, srv *Server) {
		p := dial(t, srv)
		token := p.mustAcquire(0, 5, "a")
		srv.budgets.Tokens.Reserve(token)
		p.sendAcquire(1, 0, 5, "b")
		p.wantReply(codec.OpBusy)
		p.sendRelease(token, "a")
		p.wantReply(codec.OpReleased)
		srv.persister.wake()
		awaitTrue(t, "more are reserved", func() bool {
			p.sendAcquire(1, 0, 5, "b")
			return p.mustReadReply().Op == codec.OpGranted
		})
	})
}

// Tokens start at the wall clock if the stored counter is lower. A server may have run without the directory meanwhile.
func TestTokensAfterAnOldState(t *testing.T) {
	path, begun := newStateDir(t), replica.ClockTokens(time.Now())
	if err := mustOpenState(t, path).Write(statedir.Plan{Tokens: 1}, nil); err != nil {
		t.Fatal(err)
	}
	runServerThenStop(t, copyAsIfCrashed(t, path), func(t *testing.T, srv *Server) {
		if token := dial(t, srv).mustAcquire(0, 5, "a"); token < begun {
			t.Errorf("token %d, want at least %d", token, begun)
		}
	})
}

// A state that cannot be read keeps the server from starting, and is not touched.
func TestDamagedState(t *testing.T) {
	path := newStateDir(t)
	file := filepath.Join(path, "state")
	if err := os.WriteFile(file, []byte("ticketing state 1\ntokens 5\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	cfg := Defaults()
	cfg.State = mustOpenState(t, path)
	if _, err := New(cfg); err == nil {
		t.Fatal("it started")
	}
	if content, _ := os.ReadFile(file); len(content) != 27 {
		t.Errorf("the file is now %q", content)
	}
}

// After a panic, a graceful stop saves no locks, and the next start pauses as after a crash.
func TestNoLocksAreSavedAfterAPanic(t *testing.T) {
	path := newStateDir(t)
	cfg := Defaults()
	cfg.State = mustOpenState(t, path)
	srv, err := New(cfg)
	if err != nil {
		t.Fatal(err)
	}
	ctx, stop := context.WithCancel(t.Context())
	served := make(chan error, 1)
	go func() { served <- srv.Serve(ctx) }()
	p := dial(t, srv)
	p.mustAcquire(0, 60, "a")
	srv.loops[0].do(func() { panic("of a command") })
	stop()
	if err := <-served; err == nil || !strings.Contains(err.Error(), "panic") {
		t.Errorf("Serve: %v", err)
	}
	plan, _, err := mustOpenState(t, copyAsIfCrashed(t, path)).Read(func(l statedir.Lock) { t.Errorf("%s is saved", l.Key) })
	if err != nil {
		t.Fatalf("reading the state directory: %v", err)
	}
	if want := 60 * time.Second; plan.Pause != want {
		t.Errorf("the next start pauses grants for %v, want the held lock's lease of %v", plan.Pause, want)
	}
}

// A loop that does not end may still change its locks.
func TestNoLocksAreSavedWhileALoopRuns(t *testing.T) {
	l, _ := newUnstartedLoops(t)
	l.srv.log = slog.New(slog.DiscardHandler)
	if err := (&persister{srv: l.srv, dir: mustOpenState(t, newStateDir(t))}).saveLocks(); err == nil {
		t.Error("they are saved")
	}
}

// The disk forgets a pause when it has ended, and more tokens are reserved before half of them are used.
func TestStateIsWrittenInTime(t *testing.T) {
	path := newStateDir(t)
	dir := mustOpenState(t, path)
	synctest.Test(t, func(t *testing.T) {
		srv := &Server{budgets: shard.NewBudgets(1, 1), log: slog.New(slog.DiscardHandler), start: time.Now()}
		srv.persister = &persister{srv: srv, dir: dir, work: make(chan struct{}, 1)}
		srv.pausedUntil.Store(int64(firstInstant.Add(30 * time.Second)))
		if err := srv.persister.start(); err != nil {
			t.Fatal(err)
		}
		go srv.persister.run(t.Context())
		for _, pause := range []time.Duration{30 * time.Second, 0} {
			if plan, _, err := mustOpenState(t, copyAsIfCrashed(t, path)).Read(nil); err != nil || plan.Pause != pause {
				t.Errorf("%+v, %v, want a pause of %v", plan, err, pause)
			}
			time.Sleep(31 * time.Second)
			synctest.Wait()
		}
		tokens := srv.budgets.Tokens
		tokens.Reset(tokens.Last() + tokenBlock/2)
		time.Sleep(checkInterval)
		synctest.Wait()
		if left := tokens.Left(); left <= tokenBlock/2 {
			t.Errorf("%d tokens are left", left)
		}

		limit := tokens.Last() + tokens.Left()
		tokens.Next()
		if err := os.RemoveAll(path); err != nil {
			t.Fatal(err)
		}
		if err := srv.persister.write(); err == nil || tokens.Last()+tokens.Left() != limit {
			t.Errorf("error %v: tokens are issued that the disk does not know of", err)
		}

		srv.persister.wake()
		synctest.Wait() // the write has failed
		if err := os.Mkdir(path, 0o700); err != nil {
			t.Fatal(err)
		}
		time.Sleep(diskTimeout)
		synctest.Wait()
		if srv.persister.failing.Load() {
			t.Error("a write that has failed is not repeated")
		}
	})
}

// §3.10: the drain ends while a grant is on its way from one loop to another. The client does not get
// it, so it is not saved.
func TestGrantBetweenLoopsIsNotSaved(t *testing.T) {
	srv, path, stop, served := startWithShortDrain(t, 2)
	here, there := srv.loops[0], srv.loops[1]
	p := dialOnLoop(t, srv, here)
	resume := stallLoop(t, there)
	p.sendAcquire(1, 0, 250, keysOnLoop(there, 1)[0])
	awaitTrue(t, "it is on its way", func() bool { return srv.budgets.Acquires.Used() == 1 })
	stop()
	<-here.thread.Load().stopped
	resume()
	if err := <-served; err != nil {
		t.Error(err)
	}
	if granted := there.shard.Counters().Granted; granted != 1 {
		t.Fatalf("%d grants: the test shows nothing", granted)
	}
	_, _, err := mustOpenState(t, copyAsIfCrashed(t, path)).Read(func(l statedir.Lock) {
		t.Errorf("%s is locked, and no client has its token", l.Key)
	})
	if err != nil {
		t.Error(err)
	}
}

// When the loops stop, messages between them may be left. Before the locks are saved, the server does the releases among
// them, and releases grants that no client got. The clients that waited are gone, so none of them holds the key.
func TestReleasesBetweenLoopsAreDone(t *testing.T) {
	here, there := newUnstartedLoops(t)
	srv := here.srv
	srv.seed = maphash.MakeSeed()
	key := []byte(keysOnLoop(there, 1)[0])
	_, hash := srv.shardOf(key)
	for what, left := range map[string]func() (*loop, message){
		"a release":          func() (*loop, message) { return there, message{Command: codec.Command{Verb: codec.VerbRelease}} },
		"an unsent grant":    func() (*loop, message) { return there, message{kind: grantUnsent} },
		"a grant on its way": func() (*loop, message) { return here, message{outcome: shard.Granted} },
	} {
		a := shard.Attempt{Key: key, Hash: hash, Wait: 250 * time.Second, LeaseSeconds: 250}
		_, token := there.shard.Acquire(srv.clock(), &a)
		for range 3 {
			there.shard.Acquire(srv.clock(), &a)
		}
		b := newBatch()
		to, m := left()
		m.Keys, m.Token = key, token
		b.add(&m)
		to.mail.push(b)
		srv.releaseUnsent()
		if there.shard.Keys() != 0 {
			t.Fatalf("%s: the key is locked, and no client has its token", what)
		}
		there.shard.ClearEvents()
	}
}

// §3.10: the drain cuts off a client that does not read. A grant that was never sent to it is not
// saved, because no client could release the key.
func TestUnsentGrantIsNotSaved(t *testing.T) {
	srv, path, stop, served := startWithShortDrain(t, 1)
	p, _ := dialSlowReader(t, srv, 100)
	p.sendAcquire(1e9, 0, 250, "unsent")
	awaitTrue(t, "it is granted", func() bool { return srv.budgets.Keys.Used() == 2 })
	stop()
	if err := <-served; err != nil {
		t.Error(err)
	}
	saved := 0
	_, _, err := mustOpenState(t, copyAsIfCrashed(t, path)).Read(func(l statedir.Lock) {
		if saved++; string(l.Key) == "unsent" {
			t.Error("the key is locked, and no client has its token")
		}
	})
	if err != nil || saved != 1 {
		t.Errorf("%d locks are saved, %v", saved, err)
	}
}
