package loop

import (
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"ticketing.example/cluster/replica"
	"ticketing.example/codec"
)

// mixingLog is a heldLog that knows of mixed limits.
type mixingLog struct {
	*heldLog
	mixes func() bool
}

func (r mixingLog) MixedLimits() bool { return r.mixes() }

func startMixingLeader(t *testing.T, loops int, mixes func() bool) (*Server, *heldLog) {
	srv, log := startLeader(t, loops, func(c *Config) { c.Replica = mixingLog{c.Replica.(*heldLog), mixes} })
	log.confirmAll()
	return srv, log
}

func mixingAttempt(owner uint64, waitMillis uint32, limit uint16) []byte {
	return codec.AppendAttempt(nil, &codec.Attempt{Owner: owner, WaitMillis: waitMillis, Limit: limit, LeaseSeconds: 200, MixLimits: true}, "pool")
}

// count returns how many records of a kind were submitted.
func (r *heldLog) count(kind byte) (n int) {
	for _, l := range r.srv.loops {
		n += strings.Count(";"+strings.Join(r.submitted(l), ""), ";"+string(kind)+" ")
	}
	return n
}

func TestLogWithoutAMixingGateGetsNoMixedGrant(t *testing.T) {
	srv, log := startLeader(t, 1, nil)
	log.confirmAll()
	p := dial2(t, srv, "a", 0, 1)
	p.do(mixingAttempt(1, 0, 2), codec.OpGranted)
	p.do(mixingAttempt(2, 0, 5), codec.OpTimeout)
}

func TestQueuedAttemptMixesOnlyWhileTheGateIsOpen(t *testing.T) {
	for _, open := range []bool{true, false} {
		var closed atomic.Bool
		srv, log := startMixingLeader(t, 1, func() bool { return !closed.Load() })
		p := dial2(t, srv, "a", 0, 1)
		first, second := p.do(mixingAttempt(1, 0, 2), codec.OpGranted), p.do(mixingAttempt(2, 0, 2), codec.OpGranted)
		p.do(mixingAttempt(3, 1e6, 5))
		wantWaiters(t, srv, 1)
		closed.Store(!open)
		p.do(codec.AppendRelease(nil, first, "pool"), codec.OpReleased)
		if !open { // the waiter stays first in the queue until the key is free
			if got := p.inspect("pool"); got.Holders != 1 || got.Waiters != 1 {
				t.Fatalf("%+v", got)
			}
			p.do(codec.AppendRelease(nil, second, "pool"), codec.OpReleased)
		}
		p.want(codec.OpGranted)
		if n := log.count(replica.RecordGrantMixed); n == 1 != open {
			t.Errorf("open is %v, and there are %d mixed grants", open, n)
		}
	}
}

// The gate closes after any number of questions, so also between a decision and its record.
func TestDecidedGrantIsRecordedWhenTheGateCloses(t *testing.T) {
	for questions := range int32(5) {
		var left atomic.Int32
		srv, log := startMixingLeader(t, 1, func() bool { return left.Add(-1) >= 0 })
		p := dial2(t, srv, "a", 0, 1)
		p.do(mixingAttempt(1, 0, 2), codec.OpGranted)
		left.Store(questions)
		p.do(mixingAttempt(2, 0, 5))
		granted := p.next().Op == codec.OpGranted
		if n := log.count(replica.RecordGrantMixed); n == 1 != granted || questions == 4 && !granted {
			t.Errorf("after %d questions: granted is %v, with %d records", questions, granted, n)
		}
	}
}

func TestQueuedSetsAndSharedHoldsAreRefusedOnceTheGateCloses(t *testing.T) {
	eachSize(t, func(t *testing.T, loops int) {
		srv, log := startLeader(t, loops, nil)
		log.confirmAll()
		set, keys := setOf(srv)
		holder, p := dial(t, srv), dialAs(t, srv, "a")
		for _, c := range []struct {
			held, wanted string
			limit        uint16
		}{{keys[0], set, 1}, {keys[2], set, 1}, {"pool", "pool", 3}, {"pool", "pool", codec.LimitShared}} {
			log.outdated.Store(false)
			token := holder.token(0, 200, c.held)
			p.do(acquireWith(1, 600, c.limit, c.wanted))
			wantWaiters(t, srv, 1)
			p.do(acquireWith(2, 600, 1, c.held)) // the record will omit the client's name
			wantWaiters(t, srv, 2)
			log.outdated.Store(true)
			holder.do(codec.AppendRelease(nil, token, c.held), codec.OpReleased)
			replies := []codec.Reply{p.next(), p.next()}
			slices.SortFunc(replies, func(a, b codec.Reply) int { return int(a.Owner) - int(b.Owner) })
			if replies[0].Op != codec.OpUnsupported || replies[1].Op != codec.OpGranted {
				t.Fatalf("%+v: %c and %c", c, replies[0].Op, replies[1].Op)
			}
			p.do(codec.AppendRelease(nil, replies[1].Token, c.held), codec.OpReleased)
			wantNoKeys(t, srv)
		}
		if n := log.count(replica.RecordGrantWith); n != 0 {
			t.Errorf("%d extended records", n)
		}
		wantNothingLeft(t, srv)
	})
}
