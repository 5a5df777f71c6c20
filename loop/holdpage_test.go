package loop

import (
	"context"
	"errors"
	"flag"
	"log/slog"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"ticketing.example/codec"
	"ticketing.example/internal/replica"
	"ticketing.example/internal/statedir"
	"ticketing.example/internal/test/need"
	"ticketing.example/lease"
	"ticketing.example/shard"
	"ticketing.example/shard/holdlist"
)

// pageRig runs one server after another on a state directory, with a page of holds.
type pageRig struct {
	t                *testing.T
	path, runtimeDir string
	changes          []func(*Config)
	srv              *Server
	stop             func()
}

func newRuntimeDir(t *testing.T) string {
	dir, err := os.MkdirTemp("/dev/shm", "ticketing-test-")
	need.Require(t, err)
	t.Cleanup(func() { os.RemoveAll(dir) })
	return dir
}

func newPageRig(t *testing.T, changes ...func(*Config)) *pageRig {
	r := &pageRig{t: t, path: newStateDir(t), runtimeDir: newRuntimeDir(t), changes: changes}
	r.start()
	return r
}

func (r *pageRig) start() {
	cfg := Defaults()
	cfg.State, cfg.Loops, cfg.MaxHold, cfg.DrainTimeout = mustOpenState(r.t, r.path), 2, 24*time.Hour, 0
	cfg.ListenAddr, cfg.State.RuntimeDir = "127.0.0.1:0", r.runtimeDir
	enableV3(&cfg)
	for _, change := range r.changes {
		change(&cfg)
	}
	srv, err := New(cfg)
	if err != nil {
		r.t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(context.Background())
	served := make(chan error, 1)
	go func() { served <- srv.Serve(ctx) }()
	r.srv, r.stop = srv, sync.OnceFunc(func() { cancel(); <-served; cfg.State.Close() })
	r.t.Cleanup(r.stop) // before mustOpenState's cleanup closes the directory
	awaitTrue(r.t, "the server is ready", srv.Ready)
}

// crash stops the server without a save, runs meanwhile, and starts the next server.
func (r *pageRig) crash(meanwhile func()) {
	repair := failDiskWrites(r.t, r.path)
	r.stop()
	meanwhile()
	repair()
	r.start()
}

func (r *pageRig) wantPause(want bool) {
	r.t.Helper()
	if got := r.srv.pauseLeft() > 0; got != want {
		r.t.Fatalf("the server pauses: %v, want %v; the page's error is %v", got, want, r.srv.persister.pauseReason)
	}
}

func (r *pageRig) wantKeys(want int) {
	r.t.Helper()
	if got := r.srv.budgets.Keys.Used(); got != want {
		r.t.Errorf("%d keys are held, want %d", got, want)
	}
}

func TestHoldersGoOnAfterACrash(t *testing.T) {
	r := newPageRig(t)
	const owner = 7
	dialLevel2(t, r.srv, "worker").exchange(acquireFrame(owner, 0, 2, "pool"), codec.OpGranted)
	token := dialV3(t, r.srv).exchange(acquireFrameV3(1, 0, "three"), "A 1 0")
	r.crash(func() {})
	r.wantPause(false)
	r.wantKeys(2)
	dialLevel2(t, r.srv, "worker").exchange(codec.AppendCancel(nil, owner, "pool"), codec.OpCancelled)
	dialV3(t, r.srv).exchange(releaseFrameV3(2, token, "three"), "R 2 0")
	r.wantKeys(0)
}

func TestALeaseThatOnlyTheDiskHasIsOver(t *testing.T) {
	r := newPageRig(t)
	p := dialLevel2(t, r.srv, "worker")
	token := p.mustAcquire(0, 5, "long")
	p.sendExtend(token, 3600, "long")
	p.wantReply(codec.OpExtended)
	undoWrites := r.copyDisk()
	p.exchange(codec.AppendRelease(nil, token, "long"), codec.OpReleased)
	r.crash(undoWrites)
	r.wantPause(false)
	r.wantKeys(0)
	if _, _, err := mustOpenState(t, copyAsIfCrashed(t, r.path)).Read(func(l statedir.Lock) { t.Errorf("the disk has %s, want no lock", l.Key) }); err != nil {
		t.Fatal(err)
	}
}

// After the crash, a reboot must find each long lease on disk, and none in the pause.
func TestLongLeasesStayOnDiskAfterACrash(t *testing.T) {
	r := newPageRig(t)
	p := dialLevel2(t, r.srv, "worker")
	extend := func(key string, seconds uint32, keep bool) []byte {
		return codec.AppendExtendWith(nil, p.mustAcquire(0, 5, key), seconds, 1, keep, key)
	}
	long, kept, nearlyOver := extend("long", 3600, false), extend("kept", 300, true), extend("nearly-over", 251, false)
	p.exchange(nearlyOver, codec.OpExtended)
	undoWrites := r.copyDisk()
	advanceClock(r.srv, 2*time.Second)
	p.exchange(long, codec.OpExtended)
	p.exchange(kept, codec.OpExtended)
	r.crash(undoWrites)
	r.wantPause(false)
	var stored []string
	plan, _, err := mustOpenState(t, copyAsIfCrashed(t, r.path)).Read(func(l statedir.Lock) { stored = append(stored, string(l.Key)) })
	slices.Sort(stored)
	if want := []string{"kept", "long", "nearly-over"}; !slices.Equal(stored, want) || plan.Pause != 0 || err != nil {
		t.Errorf("the disk has %q, a pause of %v and the error %v, want %q and neither", stored, plan.Pause, err, want)
	}
}

// A short keep is not on disk, so after the crash too, the pause of a reboot must cover it.
func TestThePauseCoversARestoredShortKeep(t *testing.T) {
	r := newPageRig(t)
	p := dialLevel2(t, r.srv, "worker")
	p.exchange(codec.AppendExtendWith(nil, p.mustAcquire(0, 120, "k"), 100, 1, true, "k"), codec.OpExtended)
	r.crash(func() {})
	r.wantPause(false)
	plan, _, err := mustOpenState(t, copyAsIfCrashed(t, r.path)).Read(func(statedir.Lock) {})
	if plan.Pause < 90*time.Second || err != nil {
		t.Errorf("the disk has a pause of %v and the error %v, want the rest of the keep's 100 s", plan.Pause, err)
	}
}

func TestACrashResetsNeitherMaxHoldNorAQuota(t *testing.T) {
	r := newPageRig(t, func(c *Config) { c.Access = newPolicy(t, "[quotas.'a/']\nholds = 1", "a") })
	p := logInLevel2(t, r.srv, "a")
	token := p.mustAcquire(0, 250, "a/1")
	advanceClock(r.srv, 100*time.Second)
	p.exchange(codec.AppendRenew(nil, token, 1, 1, "a/1"), codec.OpExtended)
	r.crash(func() {})
	r.wantPause(false)
	p = logInLevel2(t, r.srv, "a")
	const day = 24 * 60 * 60
	p.exchange(codec.AppendRenew(nil, token, day-50, 1, "a/1"), codec.OpRefused)
	p.exchange(codec.AppendRenew(nil, token, day-200, 1, "a/1"), codec.OpExtended)
	p.exchange(acquireFrame(2, 0, 1, "a/2"), codec.OpBusy)
}

// copyDisk returns a function that puts the present files back, as if no later write had reached the disk.
func (r *pageRig) copyDisk() (restore func()) {
	saved := copyAsIfCrashed(r.t, r.path)
	return func() {
		for _, name := range []string{"/state", "/leases"} {
			if err := os.Rename(saved+name, r.path+name); err != nil {
				r.t.Fatal(err)
			}
		}
	}
}

// A panic may have damaged a shard, so that its list only seems complete.
func TestPanicVoidsThePage(t *testing.T) {
	r := newPageRig(t)
	dial(t, r.srv).mustAcquire(0, 100, "k")
	r.srv.loops[0].do(func() { panic("of a command") })
	awaitTrue(t, "the panic is recovered", func() bool { return r.srv.panics.Load() > 0 })
	if got := r.srv.Snapshot(t.Context(), 0).CrashPauses; got != errPanicked.Error() {
		t.Errorf("operators are told %q, want %q", got, errPanicked)
	}
	r.crash(func() {})
	r.wantPause(true)
}

func TestAPageThatCannotBeTrueGivesThePause(t *testing.T) {
	for name, forge := range map[string]func(h *holdlist.Hold){
		"a second holder":   func(h *holdlist.Hold) { h.Token-- },
		"an unissued token": func(h *holdlist.Hold) { h.Keys, h.Token = []byte("other"), h.Token+2*tokenBlock },
	} {
		t.Run(name, func(t *testing.T) {
			r := newPageRig(t)
			h := holdlist.Hold{Keys: []byte("k"), Token: dial(t, r.srv).mustAcquire(0, 100, "k"), Deadline: lease.Instant(time.Minute)}
			r.crash(func() {
				page := r.srv.persister.page.Load()
				list := holdlist.New(page.Body(), 1, page.Reserve)[0]
				list.Add(&h)
				forge(&h)
				list.Add(&h)
				list.SetComplete(true)
			})
			r.wantPause(true)
			r.wantKeys(0)
		})
	}
}

func TestThePauseWarningComesOnceAMinuteAndSaysItsEnd(t *testing.T) {
	var log logBuffer
	w := pauseWarning{log: slog.New(slog.NewTextHandler(&log, nil))}
	for _, step := range []struct {
		at             time.Duration
		reason         error
		warnings, ends int
	}{
		{0, nil, 0, 0},
		{time.Second, holdlist.ErrFull, 1, 0},
		{60 * time.Second, holdlist.ErrFull, 1, 0},
		{61 * time.Second, holdlist.ErrFull, 2, 0},
		{62 * time.Second, nil, 2, 1},
		{63 * time.Second, holdlist.ErrFull, 2, 1},
		{64 * time.Second, nil, 2, 1},
	} {
		w.update(lease.Instant(step.at), step.reason)
		warnings, ends := strings.Count(log.text(), crashWouldPause), strings.Count(log.text(), "no longer")
		if warnings != step.warnings || ends != step.ends {
			t.Fatalf("at %v, the log has %d warnings and %d ends, want %d and %d", step.at, warnings, ends, step.warnings, step.ends)
		}
	}
}

func TestAFullPageIsReplacedOnlyIfItsHoldsFit(t *testing.T) {
	p := &persister{srv: &Server{budgets: shard.NewBudgets(1<<20, 1)}}
	for range holdlist.Holds {
		p.srv.budgets.Keys.Take(0)
	}
	for _, want := range []bool{true, false} {
		if got := p.needsNewPage(holdlist.ErrFull); got != want {
			t.Errorf("with %d keys, a new page is made: %v, want %v", p.srv.budgets.Keys.Used(), got, want)
		}
		p.srv.budgets.Keys.Take(0)
	}
}

// The old page still says that it is complete, but lacks the later grants.
func TestACrashWhileThePageIsReplacedGivesThePause(t *testing.T) {
	r := newPageRig(t)
	c, p := dial(t, r.srv), r.srv.persister
	c.mustAcquire(0, 100, "before")
	p.writeMu.Lock() // a slow write, which the replacement waits for
	defer p.writeMu.Unlock()
	paths, _ := filepath.Glob(r.runtimeDir + "/*")
	if err := os.Rename(paths[0], paths[0]+".away"); err != nil {
		t.Fatal(err)
	}
	hasList := func(l *loop) bool { // a list's clock is due ten times a second
		return runOnLoop(l, func() bool { return l.shard.Next() <= l.now.Add(100*time.Millisecond) })
	}
	awaitTrue(t, "the shards have left the page", func() bool { return p.page.Load() == nil && !slices.ContainsFunc(r.srv.loops, hasList) })
	c.mustAcquire(0, 100, "meanwhile")
	if got := r.srv.Snapshot(t.Context(), 0).CrashPauses; got != errPageDeleted.Error() {
		t.Errorf("operators are told %q, want %q", got, errPageDeleted)
	}
	if err := os.Rename(paths[0]+".away", paths[0]); err != nil {
		t.Fatal(err)
	}
	plan, _, err := mustOpenState(t, copyAsIfCrashed(t, r.path)).Read(func(statedir.Lock) {})
	if err != nil {
		t.Fatal(err)
	}
	if holds, err := takeListedHolds(p.dir, plan); err == nil || !strings.Contains(err.Error(), "gave up") {
		t.Errorf("the next start would get %d holds and the error %v, want one about a void page", len(holds), err)
	}
}

// A write reports a hung disk to the requests that wait for it, so it must be able to begin.
func TestAReplacementThatHangsDelaysNoWrite(t *testing.T) {
	r := newPageRig(t)
	pages, _ := filepath.Glob(r.runtimeDir + "/*")
	run := r.path + "/run" // names the page; the read of a pipe hangs
	if err := errors.Join(os.Remove(run), syscall.Mkfifo(run, 0o600), os.Remove(pages[0])); err != nil {
		t.Fatal(err)
	}
	var pipe *os.File
	awaitTrue(t, "the replacement reads the pipe", func() bool {
		pipe, _ = os.OpenFile(run, os.O_WRONLY|syscall.O_NONBLOCK, 0)
		return pipe != nil
	})
	defer pipe.Close()
	dial(t, r.srv).mustAcquire(0, 100, "a-longer-lease")
}

var writePage = flag.Bool("write-page", false, "replace testdata/page, after a change of pageFormat")

// A release that misread the last one's page could lose holds at an upgrade after a crash. So if this test fails, give
// the layout a new pageFormat, and run it with -write-page.
func TestThePageKeepsItsLayout(t *testing.T) {
	const fixture = "testdata/page"
	plan := statedir.Plan{Tokens: 1000}
	worker := replica.NewClient(clientID("id"), "worker")
	want := []shard.Restored{
		{Keys: []byte("lock"), Token: 1, Lease: time.Minute, Elapsed: time.Second},
		{Keys: []byte("pool"), Token: 2, Lease: time.Hour, Elapsed: time.Second, Terms: replica.Terms{Client: worker, Owner: 7, Limit: 3, Kept: true}},
		{Keys: []byte(longKey + " " + strings.Repeat("l", codec.MaxKey) + " m"), Token: 3, Lease: time.Minute, Elapsed: time.Second},
	}
	dir := mustOpenState(t, newStateDir(t))
	dir.RuntimeDir = newRuntimeDir(t)
	page, err := dir.NewHoldPage(holdlist.MinSize(2), holdlist.MaxSize(2))
	if err != nil {
		t.Fatal(err)
	}
	defer page.Remove()
	paths, _ := filepath.Glob(dir.RuntimeDir + "/*")
	if *writePage {
		page.Written(plan)
		const granted = lease.Instant(time.Hour)
		lists := holdlist.New(page.Body(), 2, page.Reserve)
		for i, r := range want {
			list := lists[min(i, 1)]
			list.SetClock(granted.Add(r.Elapsed))
			list.Add(&holdlist.Hold{Keys: r.Keys, Token: r.Token, Granted: granted, Deadline: granted.Add(r.Lease), Terms: r.Terms})
			list.SetComplete(true)
		}
		mustCopyFile(t, paths[0], fixture)
	}
	mustCopyFile(t, fixture, paths[0])
	got, err := takeListedHolds(dir, plan)
	if !reflect.DeepEqual(got, want) || err != nil {
		t.Errorf("the page has %+v and the error %v, want %+v", got, err, want)
	}
}

func mustCopyFile(t *testing.T, from, to string) {
	t.Helper()
	data, err := os.ReadFile(from)
	if err == nil {
		err = os.WriteFile(to, data, 0o600)
	}
	if err != nil {
		t.Fatal(err)
	}
}

// Few kernels have quotas on tmpfs, so the test supplies the error of the start.
func TestThePageIsCreatedOnceTheQuotaHasRoom(t *testing.T) {
	var logged logBuffer
	runtimeDir := filepath.Join(newRuntimeDir(t), "later")
	r := newPageRig(t, func(c *Config) {
		c.State.RuntimeDir = runtimeDir
		c.Logger = slog.New(slog.NewTextHandler(&logged, nil))
	})
	awaitTrue(t, "the server has given up on a page", func() bool { return strings.Contains(logged.text(), crashWouldPause) })
	need.Require(t, os.Mkdir(runtimeDir, 0o700))
	p := r.srv.persister
	p.pageErr.Store(new(error(&os.PathError{Op: "write", Path: runtimeDir, Err: syscall.EDQUOT})))

	ctx, cancel := context.WithCancel(t.Context())
	var watcher sync.WaitGroup
	defer watcher.Wait()
	defer cancel()
	watcher.Go(func() { p.watchPage(ctx); cancel() })
	awaitTrue(t, "there is a page, or no more retry", func() bool { return p.page.Load() != nil || ctx.Err() != nil })
	if p.page.Load() == nil {
		t.Errorf("the server has no page (%v), want one", *p.pageErr.Load())
	}
}
