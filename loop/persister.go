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

// persister keeps a single node's state directory right for a crash at any moment: no
// token and no lease is granted that the next start would not know of. Tokens and the
// longest short lease are on the disk ahead of time, so that requests do not wait for it. Only
// an acquire with a longer lease than any of the last minutes does, and a request about a hold
// that is stored with its key (diskqueue.go).
//
// Without STATE_DIR the keeper is nil, and its methods do nothing.
type persister struct {
	srv *Server
	dir *statedir.Dir

	dirUnused   bool   // no earlier server has granted a key with this directory
	startTokens uint64 // the last token when this server started

	coveredLease atomic.Uint32         // lease in seconds that acquires may ask for; while granting, the disk knows of it
	wantedLease  atomic.Uint32         // the longest lease that was asked for; at least longest
	failing      atomic.Bool           // the disk does not take the state, or is slow
	lastErr      atomic.Pointer[error] // of the last write, for operators
	work         chan struct{}         // has an item when there is something to write

	// granting is false for most of the pause after a crash. No token is reserved then, so the disk
	// need not cover the leases of waiters, and another crash only has the rest of the pause.
	granting atomic.Bool

	inbox struct {
		sync.Mutex // never held for I/O
		changes    []shard.Change
		counts     [MaxLoops]uint64 // by loop: changes in all
	}

	writeMu      diskLock             // for a write, and the fields below
	mustGrant    bool                 // the pause is nearly over, or an operator cuts it short
	writeTime    time.Duration        // the last write
	recentLeases [leaseHistory]uint32 // the longest lease at each of the last looks, the newest first
	formerWanted uint32               // wanted before the last look: acquires that it admitted may still be in flight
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

	// checkInterval is how often the keeper writes unasked. That reserves tokens, shortens the pause, lets
	// stored leases run on, repairs a file that was removed, and finds a full disk before a client does.
	checkInterval = time.Minute

	// leaseHistory is how many of those looks outlast every short lease.
	leaseHistory = 5

	// diskTimeout is how long a request waits for one write. Clients allow a request 5 s.
	diskTimeout = 4 * time.Second

	// rewriteInterval is the time between writes after a failure, and while the pause counts down.
	rewriteInterval = time.Second
)

var errSlowDisk = errors.New("a write takes longer than " + diskTimeout.String())

func newPersister(srv *Server, dir *statedir.Dir) *persister {
	srv.budgets.Tokens.Reserve(0)
	return &persister{srv: srv, dir: dir, work: make(chan struct{}, 1)}
}

// start replaces the state of the last server, before the first key is granted.
func (k *persister) start() error {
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
func (k *persister) run(ctx context.Context) {
	if k == nil {
		return
	}
	ticker := time.NewTicker(checkInterval)
	defer ticker.Stop()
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
		case <-ticker.C:
			if !k.lowerCoveredLease(ctx) {
				return
			}
		}
		paused = k.srv.pauseLeft() > 0
		if err := k.write(); err != nil {
			k.srv.log.Error("the state cannot be written: longer leases than before are refused, and eventually all leases", "error", err)
			select {
			case <-ctx.Done():
			case <-time.After(rewriteInterval):
				k.wake() // until it works, longer leases are refused
			}
		}
	}
}

// nextCountdown returns when to write the rest of the pause again: at each whole second, as the
// disk has it. A slow disk is mostly left to the holders that come back, until grants must be prepared.
func (k *persister) nextCountdown() time.Duration {
	k.writeMu.Lock()
	defer k.writeMu.Unlock()
	left := k.srv.pauseLeft()
	return max((left-1)%rewriteInterval+1, min(8*k.writeTime, left-k.grantPrepTime()))
}

// grantPrepTime is how long before the end of the pause the disk is prepared for grants.
func (k *persister) grantPrepTime() time.Duration { return 2 * (rewriteInterval + k.writeTime) }

// lowerCoveredLease lowers the longest lease to that of the last minutes. It is false if the server stops.
func (k *persister) lowerCoveredLease(ctx context.Context) bool {
	wanted := k.wantedLease.Load()
	var newest uint32
	for _, l := range k.srv.loops {
		if k.srv.runOn(ctx, l, func() { newest = max(newest, uint32(l.shard.TakeLongestLease())) }) != nil {
			return false
		}
	}
	k.writeMu.Lock()
	defer k.writeMu.Unlock()
	copy(k.recentLeases[1:], k.recentLeases[:])
	k.recentLeases[0] = newest
	if needed := slices.Max(k.recentLeases[:]); k.wantedLease.CompareAndSwap(wanted, needed) { // else a client has just asked for more
		k.formerWanted = wanted
		k.coveredLease.Store(min(needed, k.coveredLease.Load()))
	}
	return true
}

// allowGrants prepares the disk for grants before the pause is over.
func (k *persister) allowGrants() error {
	if k == nil || k.granting.Load() {
		return nil
	}
	k.writeMu.Lock()
	k.mustGrant = true
	k.writeMu.Unlock()
	return k.write()
}

// write saves what the next start has to know if this server crashes from now on. Then the
// loops may grant the tokens and leases in it.
func (k *persister) write() error {
	k.writeMu.Lock()
	defer k.writeMu.Unlock()
	if k.srv.isStopped() {
		return ErrStopped // the saved locks must stay
	}
	now := k.srv.clock() // before the changes, or a lease could seem expired whose extension is in the next write
	changes, counts := k.takeChanges()
	longest, begun := k.wantedLease.Load(), time.Now()
	plan := statedir.Plan{Tokens: k.srv.budgets.Tokens.Last() + tokenBlock, Pause: k.srv.pauseLeft()}
	if k.mustGrant = k.mustGrant || plan.Pause <= k.grantPrepTime(); k.mustGrant {
		plan.Pause = max(plan.Pause, lease.Seconds(max(longest, k.formerWanted)))
	}
	fallback := k.dir.Fallback()
	written := make(chan error, 1)
	go func() { written <- k.dir.Update(plan, time.Duration(now), changes) }()
	var err error
	for waiting := true; waiting; {
		select {
		case err = <-written:
			waiting = false
		case <-time.After(diskTimeout):
			k.report(&counts, k.dir.Explain(errSlowDisk))
		}
	}
	if k.writeTime = time.Since(begun); err == nil {
		if k.mustGrant {
			k.srv.budgets.Tokens.Reserve(plan.Tokens)
			k.granting.Store(true)
		}
		k.coveredLease.Store(longest)
	}
	k.report(&counts, err)
	k.logFallback(fallback)
	return err
}

// logFallback says when the directory has lost its database, or got it back.
func (k *persister) logFallback(before error) {
	switch why := k.dir.Fallback(); {
	case why != nil && before == nil:
		k.srv.log.Warn("STATE_DIR cannot use its database: each change of a lease above 250 s rewrites all of them, "+
			"which is safe but slower", "error", why)
	case why == nil && before != nil:
		k.srv.log.Info("STATE_DIR uses its database again")
	}
}

// submit takes the changes of a loop's stored holds.
func (k *persister) submit(loop int, changes []shard.Change) {
	k.inbox.Lock()
	defer k.inbox.Unlock()
	k.inbox.changes = append(k.inbox.changes, changes...)
	k.inbox.counts[loop] += uint64(len(changes))
	k.wake()
}

// takeChanges returns the changes since the last write, and how many each loop has submitted in all.
func (k *persister) takeChanges() ([]statedir.Lease, [MaxLoops]uint64) {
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
func (k *persister) covers(leaseSeconds uint32) bool {
	return k == nil || leaseSeconds <= k.coveredLease.Load()
}

// requestCover has the disk know of leases of that length. It reports whether that can be
// waited for.
func (k *persister) requestCover(leaseSeconds uint32) bool {
	for old := k.wantedLease.Load(); leaseSeconds > old; old = k.wantedLease.Load() {
		if k.wantedLease.CompareAndSwap(old, leaseSeconds) {
			break
		}
	}
	k.wake()
	return !k.failing.Load()
}

// errorText says why the state cannot be written; empty if it can.
func (k *persister) errorText() string {
	if k != nil {
		if err := k.lastErr.Load(); err != nil && *err != nil {
			return (*err).Error()
		}
	}
	return ""
}

func (k *persister) wake() {
	select {
	case k.work <- struct{}{}:
	default:
	}
}

// report tells the loops how a write went.
func (k *persister) report(counts *[MaxLoops]uint64, err error) {
	failed := err != nil
	k.lastErr.Store(&err)
	k.failing.Store(failed)
	for _, l := range k.srv.loops {
		l.do(func() { l.handleWritten(counts[l.idx], failed) })
	}
}
