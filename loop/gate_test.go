package loop

import (
	"slices"
	"sync/atomic"
	"testing"

	"ticketing.example/cluster/replica"
	"ticketing.example/codec"
)

// mixedLimitsLog is a fakeRaftLog whose test decides whether the cluster supports holders with different limits on one
// key.
type mixedLimitsLog struct {
	*fakeRaftLog
	mixes func() bool
}

func (r mixedLimitsLog) MixedLimits() bool { return r.mixes() }

// startMixedLimitsLeader runs a leader that commits at once, and supports mixed limits while mixes returns true.
func startMixedLimitsLeader(t *testing.T, loops int, mixes func() bool) (*Server, *fakeRaftLog) {
	srv, log := startLeader(t, loops, func(c *Config) { c.Replica = mixedLimitsLog{c.Replica.(*fakeRaftLog), mixes} })
	log.confirmFromNowOn()
	return srv, log
}

// mixedLimitsAcquireFrame returns an acquire of the semaphore "pool" that accepts holders with other limits.
func mixedLimitsAcquireFrame(attempt codec.Attempt) []byte {
	attempt.LeaseSeconds, attempt.MixLimits = 200, true
	return codec.AppendAttempt(nil, &attempt, "pool")
}

// If the log does not report support for mixed limits, an acquire with another limit cannot join a semaphore's holders.
func TestLogWithoutAMixingGateGetsNoMixedGrant(t *testing.T) {
	srv, log := startLeader(t, 1, nil)
	log.confirmFromNowOn()
	p := dialLevel2(t, srv, "a")
	p.exchange(mixedLimitsAcquireFrame(codec.Attempt{Owner: 1, Limit: 2}), codec.OpGranted)
	p.exchange(mixedLimitsAcquireFrame(codec.Attempt{Owner: 2, Limit: 5}), codec.OpTimeout)
}

// A waiter with another limit joins a semaphore's holders only if the cluster still supports mixed limits at the
// hand-over.
func TestWaiterWithAnotherLimitJoinsOnlyWhileSupported(t *testing.T) {
	for _, open := range []bool{true, false} {
		var closed atomic.Bool
		srv, log := startMixedLimitsLeader(t, 1, func() bool { return !closed.Load() })
		p := dialLevel2(t, srv, "a")
		first := p.exchange(mixedLimitsAcquireFrame(codec.Attempt{Owner: 1, Limit: 2}), codec.OpGranted)
		second := p.exchange(mixedLimitsAcquireFrame(codec.Attempt{Owner: 2, Limit: 2}), codec.OpGranted)
		p.send(mixedLimitsAcquireFrame(codec.Attempt{Owner: 3, Limit: 5, WaitMillis: 1e6})) // waits, because the smallest limit applies
		awaitWaiters(t, srv, 1)
		closed.Store(!open)
		p.exchange(codec.AppendRelease(nil, first, "pool"), codec.OpReleased)
		if !open { // the waiter stays first in the queue until the key is free
			got := p.inspect("pool")
			if got.Holders != 1 {
				t.Fatalf("without support for mixed limits, the key has %d holders after one release, want 1", got.Holders)
			}
			if got.Waiters != 1 {
				t.Fatalf("without support for mixed limits, the key has %d waiters after one release, want 1", got.Waiters)
			}
			p.exchange(codec.AppendRelease(nil, second, "pool"), codec.OpReleased)
		}
		p.wantReply(codec.OpGranted)
		n := log.countRecords(replica.RecordGrantMixed)
		joinedHolders := n == 1
		if joinedHolders != open {
			t.Errorf("open is %v, and there are %d mixed grants", open, n)
		}
	}
}

// The log has a mixed grant exactly if the client got one. Support for mixed limits ends after 0 to 4 queries, so also
// between a decision and its record.
func TestDecidedGrantIsRecordedWhenTheGateCloses(t *testing.T) {
	for questions := range int32(5) {
		var left atomic.Int32
		srv, log := startMixedLimitsLeader(t, 1, func() bool { return left.Add(-1) >= 0 })
		p := dialLevel2(t, srv, "a")
		p.exchange(mixedLimitsAcquireFrame(codec.Attempt{Owner: 1, Limit: 2}), codec.OpGranted)
		left.Store(questions)
		p.exchange(mixedLimitsAcquireFrame(codec.Attempt{Owner: 2, Limit: 5}))
		granted := p.mustReadReply().Op == codec.OpGranted
		if n := log.countRecords(replica.RecordGrantMixed); n == 1 != granted || questions == 4 && !granted {
			t.Errorf("after %d questions: granted is %v, with %d records", questions, granted, n)
		}
	}
}

// Once the cluster has a member without extended records, a waiting set or shared hold is refused at the hand-over. The
// plain waiter behind it gets the key.
func TestQueuedSetsAndSharedHoldsAreRefusedOnceTheGateCloses(t *testing.T) {
	forEachLoopCount(t, func(t *testing.T, loops int) {
		srv, log := startLeader(t, loops, nil)
		log.confirmFromNowOn()
		set, keys := keySetAcrossLoops(srv)
		holder, p := dial(t, srv), dialLevel1(t, srv, "a")
		for _, c := range []struct {
			held, wanted string
			limit        uint16
		}{{keys[0], set, 1}, {keys[2], set, 1}, {"pool", "pool", 3}, {"pool", "pool", codec.LimitShared}} {
			log.hasOldMember.Store(false)
			token := holder.mustAcquire(0, 200, c.held)
			p.exchange(acquireFrame(1, 600, c.limit, c.wanted))
			awaitWaiters(t, srv, 1)
			p.exchange(acquireFrame(2, 600, 1, c.held)) // the record will omit the client's name
			awaitWaiters(t, srv, 2)
			log.hasOldMember.Store(true)
			holder.exchange(codec.AppendRelease(nil, token, c.held), codec.OpReleased)
			replies := []codec.Reply{p.mustReadReply(), p.mustReadReply()}
			slices.SortFunc(replies, func(a, b codec.Reply) int { return int(a.Owner) - int(b.Owner) })
			if replies[0].Op != codec.OpUnsupported || replies[1].Op != codec.OpGranted {
				t.Fatalf("%+v: %c and %c", c, replies[0].Op, replies[1].Op)
			}
			p.exchange(codec.AppendRelease(nil, replies[1].Token, c.held), codec.OpReleased)
			awaitNoKeys(t, srv)
		}
		if n := log.countRecords(replica.RecordGrantWith); n != 0 {
			t.Errorf("%d extended records", n)
		}
		awaitNoPendingRequests(t, srv)
	})
}
