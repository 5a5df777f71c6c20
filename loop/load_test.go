package loop

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"ticketing.example/codec"
	"ticketing.example/internal/replica"
	"ticketing.example/shard"
)

// A new leader loads all locks, sets and semaphore holds, even if KeyCount is wrong. There are enough to reuse every
// batch.
func TestLeadLoadsEveryKindOfHold(t *testing.T) {
	var held []replica.Held
	for i := range 3*spareLoadBatches*loadsPerTurn + 1 {
		h := replica.Held{Key: fmt.Sprintf("%0*d", 1+i%120, i), Token: uint64(i + 1), Lease: time.Hour}
		switch i % 7 {
		case 0:
			h.Key += " set" + h.Key
		case 1:
			h.Key, h.Limit = fmt.Sprint("semaphore", i%100), 100
		}
		held = append(held, h)
	}
	forEachLoopCount(t, func(t *testing.T, loops int) {
		srv, log := startFollower(t, loops, nil)
		for i, hint := range []int{0, len(held), ClusterMaxKeys} {
			epoch := uint64(i + 1)
			if err := srv.Lead(epoch, replica.State{Counter: uint64(len(held)), Keys: slices.Values(held), KeyCount: hint}); err != nil {
				t.Fatal(err)
			}
			loaded := map[uint64]string{}
			for _, l := range srv.loops {
				runOnLoop(l, func() bool {
					l.shard.Save(l.now, func(r shard.Restored) { loaded[r.Token] = string(r.Keys) })
					return true
				})
			}
			for _, h := range held {
				if loaded[h.Token] != h.Key {
					t.Fatalf("hint %d: token %d holds %q, want %q", hint, h.Token, loaded[h.Token], h.Key)
				}
			}
			srv.Depose(epoch, log.withPendingDropped(otherLeader))
		}
	})
}

// requestDuringLoad returns a client whose request waits for the load of epoch 2. The request is for the hold that is
// loaded last.
func (rig *leaderRig) requestDuringLoad() (p *testClient, finishLoad func()) {
	rig.srv.Depose(1, rig.log.withPendingDropped(otherLeader))
	loading, resume, led := make(chan struct{}), make(chan struct{}), make(chan error, 1)
	go func() {
		led <- rig.srv.Lead(2, replica.State{Counter: 1000, Keys: func(yield func(replica.Held) bool) {
			close(loading)
			<-resume
			yield(replica.Held{Key: rig.freeKey, Token: 1000, Lease: time.Hour})
		}})
	}()
	<-loading
	p = rig.dial()
	p.sendAcquire(2, 0, 30, rig.freeKey)
	p.wantNoReplyYet(rig.srv)
	return p, func() {
		close(resume)
		if err := <-led; err != nil {
			rig.t.Fatal(err)
		}
	}
}

func TestRequestWaitsWhileTheLeaderLoads(t *testing.T) {
	forEachLoopCount(t, func(t *testing.T, loops int) {
		rig := startLeaderRig(t, loops)
		p, finishLoad := rig.requestDuringLoad()
		before := len(rig.log.submittedTurns(rig.keyLoop))
		finishLoad()
		rig.log.awaitTurns(rig.keyLoop, before+1)
		rig.log.confirmLoop(rig.keyLoop)
		p.wantReply(codec.OpTimeout)
	})
}

// A request that waited for the load is redirected if leadership is lost right afterwards. Depose waits for Lead, so
// this also covers a loss during the load.
func TestDeposedRightAfterTheLoad(t *testing.T) {
	forEachLoopCount(t, func(t *testing.T, loops int) {
		rig := startLeaderRig(t, loops)
		p, finishLoad := rig.requestDuringLoad()
		finishLoad()
		rig.srv.Depose(2, rig.log.withPendingDropped(otherLeader))
		p.wantNoticeAndEOF(codec.OpMoved, otherLeader)
		rig.wantNoStateLeft()
	})
}

// A request that waits for a new leader to load its locks gets E not_active if its loop drains.
func TestDrainWhileTheLeaderLoads(t *testing.T) {
	forEachLoopCount(t, func(t *testing.T, loops int) {
		rig := startLeaderRig(t, loops)
		p, finishLoad := rig.requestDuringLoad()
		defer finishLoad()
		clientLoop := rig.srv.loops[loops-1]
		runOnLoop(clientLoop, func() bool { clientLoop.drain(); return true })
		p.wantErrorAndEOF("not_active")
	})
}

// BenchmarkLead measures how long the shard of a new leader takes to load a full cluster's keys.
func BenchmarkLead(b *testing.B) {
	held := make([]replica.Held, 55_000)
	for i := range held {
		held[i] = replica.Held{Key: fmt.Sprintf("%024d", i), Token: uint64(i + 1), Lease: time.Hour}
	}
	srv, log := startFollower(b, 1, nil)
	b.ReportAllocs()
	for epoch := uint64(1); b.Loop(); epoch++ {
		if err := srv.Lead(epoch, replica.State{Counter: uint64(len(held)), Keys: slices.Values(held), KeyCount: len(held)}); err != nil {
			b.Fatal(err)
		}
		srv.Depose(epoch, log.withPendingDropped(otherLeader))
	}
}
