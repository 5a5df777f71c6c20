package loop

import (
	"context"
	"errors"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"ticketing.example/internal/statedir"
	"ticketing.example/lease"
	"ticketing.example/shard"
)

// keeper keeps a single node's state directory right for a crash at any moment: no
// token and no lease is granted that the next start would not know of. Tokens and the
// longest short lease are on the disk ahead of time, so that requests do not wait for it. Only
// an acquire with a longer lease than any of the last minutes does, and a request about a hold
// that is stored with its key (storing.go).
//
// Without STATE_DIR the keeper is nil, and its methods do nothing.
type keeper struct {
	srv *Server
	dir *statedir.Dir

	unused      bool   // no earlier server has granted a key with this directory
	startTokens uint64 // the last token when this server started

	longest atomic.Uint32         // lease in seconds that acquires may ask for; while granting, the disk knows of it
	wanted  atomic.Uint32         // the longest lease that was asked for; at least longest
	failing atomic.Bool           // the disk does not take the state, or is slow
	trouble atomic.Pointer[error] // of the last write, for operators
	work    chan struct{}         // has an item when there is something to write

	// granting is false for most of the pause after a crash. No token is reserved then, so the disk
	// need not cover the leases of waiters, and another crash only has the rest of the pause.
	granting atomic.Bool

	inbox struct {
		sync.Mutex // never held for I/O
		changes    []shard.Change
		counts     [MaxLoops]uint64 // by loop: changes in all
	}

	writing   diskLock           // for a write, and the fields below
	mustGrant bool               // the pause is nearly over, or an operator cuts it short
	took      time.Duration      // the last write
	recent    [leaseLooks]uint32 // the longest lease at each of the last looks, the newest first
	former    uint32             // wanted before the last look: acquires that it admitted may still be in flight
}

// diskLock is a mutex that is held across writes. It waits on a channel, because virtual time stands
// while a goroutine waits for a sync.Mutex.
type diskLock struct {
	init sync.Once
	held chan struct{}
}

func (l *diskLock) Lock() {
	l.init.Do(func() { l.held = make(chan struct{}, 1) })
	l.held <- struct{}{}
}

func (l *diskLock) Unlock() { <-l.held }

const (
	// tokenBlock is how many tokens are reserved at a time. At a million grants a second
	// they last for more than an hour.
	tokenBlock = 1 << 32

	// tokenLook is how often the keeper writes unasked. That reserves tokens, shortens the pause, lets
	// stored leases run on, repairs a file that was removed, and finds a full disk before a client does.
	tokenLook = time.Minute

	// leaseLooks is how many of those looks outlast every short lease.
	leaseLooks = 5

	// diskPatience is how long a request waits for one write. Clients allow a request 5 s.
	diskPatience = 4 * time.Second

	// rewriteEvery is the time between writes after a failure, and while the pause counts down.
	rewriteEvery = time.Second
)

var errSlowDisk = errors.New("a write takes longer than " + diskPatience.String())

func newKeeper(srv *Server, dir *statedir.Dir) *keeper {
	srv.budgets.Tokens.Reserve(0)
	return &keeper{srv: srv, dir: dir, work: make(chan struct{}, 1)}
}

// begin replaces the state of the last server, before the first key is granted.
func (k *keeper) begin() error {
	if k == nil {
		return nil
	}
	if left := k.srv.pauseLeft(); left > 0 {
		k.srv.log.Warn("unclean shutdown: no key is granted for now, because clients may still hold locks; "+
			"`ticketing resume` cancels the pause", "until", time.Now().Add(left).Round(time.Second), "left", left.Round(time.Second))
	}
	return k.write()
}

// run writes what is needed until ctx is done.
func (k *keeper) run(ctx context.Context) {
	if k == nil {
		return
	}
	look := time.NewTicker(tokenLook)
	defer look.Stop()
	for paused := k.srv.pausedUntil.Load() != 0; ; {
		var countdown <-chan time.Time
		if paused {
			countdown = time.After(k.nextCountdown())
		}
		select {
		case <-ctx.Done():
			return
		case <-k.work:
		case <-countdown:
		case <-look.C:
			if !k.forgetLeases(ctx) {
				return
			}
		}
		paused = k.srv.pauseLeft() > 0
		if err := k.write(); err != nil {
			k.srv.log.Error("the state cannot be written: longer leases than before are refused, and eventually all leases", "error", err)
			select {
			case <-ctx.Done():
			case <-time.After(rewriteEvery):
				k.wake() // until it works, longer leases are refused
			}
		}
	}
}

// nextCountdown returns when to write the rest of the pause again: at each whole second, as the
// disk has it. A slow disk is mostly left to the holders that come back, until grants must be prepared.
func (k *keeper) nextCountdown() time.Duration {
	k.writing.Lock()
	defer k.writing.Unlock()
	left := k.srv.pauseLeft()
	return max((left-1)%rewriteEvery+1, min(8*k.took, left-k.grantsAhead()))
}

// grantsAhead is how long before the end of the pause the disk is prepared for grants.
func (k *keeper) grantsAhead() time.Duration { return 2 * (rewriteEvery + k.took) }

// forgetLeases lowers the longest lease to that of the last minutes. It is false if the server stops.
func (k *keeper) forgetLeases(ctx context.Context) bool {
	wanted := k.wanted.Load()
	var newest uint32
	for _, l := range k.srv.loops {
		if k.srv.runOn(ctx, l, func() { newest = max(newest, uint32(l.shard.TakeLongestLease())) }) != nil {
			return false
		}
	}
	k.writing.Lock()
	defer k.writing.Unlock()
	copy(k.recent[1:], k.recent[:])
	k.recent[0] = newest
	if needed := slices.Max(k.recent[:]); k.wanted.CompareAndSwap(wanted, needed) { // else a client has just asked for more
		k.former = wanted
		k.longest.Store(min(needed, k.longest.Load()))
	}
	return true
}

// allowGrants prepares the disk for grants before the pause is over.
func (k *keeper) allowGrants() error {
	if k == nil || k.granting.Load() {
		return nil
	}
	k.writing.Lock()
	k.mustGrant = true
	k.writing.Unlock()
	return k.write()
}

// write saves what the next start has to know if this server crashes from now on. Then the
// loops may grant the tokens and leases in it.
func (k *keeper) write() error {
	k.writing.Lock()
	defer k.writing.Unlock()
	if k.srv.isStopped() {
		return ErrStopped // the saved locks must stay
	}
	now := k.srv.clock() // before the changes, or a lease could seem expired whose extension is in the next write
	changes, counts := k.takeChanges()
	longest, begun := k.wanted.Load(), time.Now()
	plan := statedir.Plan{Tokens: k.srv.budgets.Tokens.Last() + tokenBlock, Pause: k.srv.pauseLeft()}
	if k.mustGrant = k.mustGrant || plan.Pause <= k.grantsAhead(); k.mustGrant {
		plan.Pause = max(plan.Pause, lease.Seconds(max(longest, k.former)))
	}
	fallback := k.dir.Fallback()
	written := make(chan error, 1)
	go func() { written <- k.dir.Update(plan, time.Duration(now), changes) }()
	var err error
	for waiting := true; waiting; {
		select {
		case err = <-written:
			waiting = false
		case <-time.After(diskPatience):
			k.report(&counts, k.dir.Explain(errSlowDisk))
		}
	}
	if k.took = time.Since(begun); err == nil {
		if k.mustGrant {
			k.srv.budgets.Tokens.Reserve(plan.Tokens)
			k.granting.Store(true)
		}
		k.longest.Store(longest)
	}
	k.report(&counts, err)
	k.logFallback(fallback)
	return err
}

// logFallback says when the directory has lost its database, or got it back.
func (k *keeper) logFallback(before error) {
	switch why := k.dir.Fallback(); {
	case why != nil && before == nil:
		k.srv.log.Warn("STATE_DIR cannot use its database: each change of a lease above 250 s rewrites all of them, "+
			"which is safe but slower", "error", why)
	case why == nil && before != nil:
		k.srv.log.Info("STATE_DIR uses its database again")
	}
}

// submit takes the changes of a loop's stored holds.
func (k *keeper) submit(loop int, changes []shard.Change) {
	k.inbox.Lock()
	defer k.inbox.Unlock()
	k.inbox.changes = append(k.inbox.changes, changes...)
	k.inbox.counts[loop] += uint64(len(changes))
	k.wake()
}

// takeChanges returns the changes since the last write, and how many each loop has submitted in all.
func (k *keeper) takeChanges() ([]statedir.Lease, [MaxLoops]uint64) {
	k.inbox.Lock()
	changes, counts := k.inbox.changes, k.inbox.counts
	k.inbox.changes = nil
	k.inbox.Unlock()
	leases := make([]statedir.Lease, len(changes))
	for i, c := range changes {
		leases[i] = statedir.Lease{Key: c.Keys, Token: c.Token, Expires: time.Duration(c.Deadline), Terms: c.Terms}
	}
	return leases, counts
}

// covers reports whether the disk knows of leases of that length.
func (k *keeper) covers(leaseSeconds uint32) bool {
	return k == nil || leaseSeconds <= k.longest.Load()
}

// want has the disk know of leases of that length. It reports whether that can be
// waited for.
func (k *keeper) want(leaseSeconds uint32) bool {
	for old := k.wanted.Load(); leaseSeconds > old; old = k.wanted.Load() {
		if k.wanted.CompareAndSwap(old, leaseSeconds) {
			break
		}
	}
	k.wake()
	return !k.failing.Load()
}

// problem says why the state cannot be written; empty if it can.
func (k *keeper) problem() string {
	if k != nil {
		if err := k.trouble.Load(); err != nil && *err != nil {
			return (*err).Error()
		}
	}
	return ""
}

func (k *keeper) wake() {
	select {
	case k.work <- struct{}{}:
	default:
	}
}

// report tells the loops how a write went.
func (k *keeper) report(counts *[MaxLoops]uint64, err error) {
	failed := err != nil
	k.trouble.Store(&err)
	k.failing.Store(failed)
	for _, l := range k.srv.loops {
		l.do(func() { l.handleWritten(counts[l.idx], failed) })
	}
}
