package core

import (
	"testing"

	"go.etcd.io/raft/v3/raftpb"

	"ticketing.example/cluster/internal/leadership"
)

// Otherwise the node would propose nothing when it leads again.
func TestTransferOfAnUnfitLeaderEndsWithItsTerm(t *testing.T) {
	w := newNet(t, 3)
	unfit := w.nodes[1]
	unfit.SetUnfit([]uint64{1})
	unfit.Campaign()
	w.runUntilIdle()
	if w.tick(1); unfit.Role() != Follower || unfit.Transferring() {
		t.Errorf("it is %v, and transferring: %v", unfit.Role(), unfit.Transferring())
	}
}

func TestTransferHasNotFailedIfATickFollowsTheTargetsCampaign(t *testing.T) {
	w := newNet(t, 3)
	leader := w.elect(1)
	if err := leader.Transfer(2); err != nil {
		t.Fatal(err)
	}
	w.pass(1)
	w.pass(2) // its request for votes deposes the leader, which has not made a pass since
	leader.Tick()
	if w.runUntilIdle(); leader.gaveUp != 0 || w.nodes[2].Role() != Leading {
		t.Errorf("%d transfers have failed, and the target is %v", leader.gaveUp, w.nodes[2].Role())
	}
}

func TestTransferDoesNotTimeOutDuringTheLeadersWrite(t *testing.T) {
	for name, c := range map[string]struct {
		leaderIsSlow bool
		failures     int
		target       Role
	}{"all disks are slow": {true, 0, Leading}, "the leader has written": {false, 1, Follower}} {
		w := newNet(t, 3)
		leader := w.elect(1)
		w.hung[1], w.hung[2], w.hung[3] = c.leaderIsSlow, true, true
		leader.submit(0, 1, grant("a", 1))
		w.runUntilIdle()
		if err := leader.Transfer(2); err != nil {
			t.Fatal(err)
		}
		w.tick(3 * transferTicks)
		clear(w.hung)
		if w.runUntilIdle(); leader.gaveUp != c.failures || w.nodes[2].Role() != c.target || leader.confirmed[0] != 1 {
			t.Errorf("%s: %d failures, the target is %v, and turn %d is confirmed", name, leader.gaveUp, w.nodes[2].Role(), leader.confirmed[0])
		}
	}
}

func TestTransferTimesOutDuringAWriteWithoutTurns(t *testing.T) {
	w := newNet(t, 3)
	leader := w.elect(1)
	w.hung[1], w.hung[2], w.hung[3] = true, true, true
	member, _ := leader.Machine().Member(3)
	if err := leader.SetMember(member); err != nil {
		t.Fatal(err)
	}
	leader.proof.seq = 1 // a leadership check that never ends
	if err := leader.Transfer(2); err != nil {
		t.Fatal(err)
	}
	if w.tick(transferTicks + 1); leader.gaveUp != 1 {
		t.Errorf("%d transfers have failed, want 1", leader.gaveUp)
	}
}

// Such a winner is only Elected. Its successor would start its clock within the margin.
func TestUnfitEarlyWinnerKeepsTheMargin(t *testing.T) {
	w := newNet(t, 5)
	w.elect(1)
	winner := w.nodes[2]
	winner.SetUnfit([]uint64{2})
	w.lost = func(m *raftpb.Message) bool { return m.GetTo() == 1 }
	w.refuse(1)
	for ends := w.now + earlyMargin; w.now < ends; w.tick(1) {
		if winner.Role() != Elected {
			t.Fatalf("%v before the margin ends, it is %v", ends-w.now, winner.Role())
		}
	}
	if w.tick(2); winner.Role() != Follower {
		t.Errorf("after the margin, it is %v", winner.Role())
	}
}

func TestUnfitLeaderWaitsForNoCheckOfAnEarlierEpoch(t *testing.T) {
	w := newNet(t, 3)
	unfit := w.nodes[1]
	unfit.proof.seq = 1 // as after it was deposed during a leadership check
	unfit.SetUnfit([]uint64{1})
	unfit.Campaign()
	w.runUntilIdle()
	if w.tick(1); unfit.Role() != Follower {
		t.Errorf("it is %v", unfit.Role())
	}
}

func TestPolicyLearnsWhichMembersHideTheirLinks(t *testing.T) {
	leader := newNet(t, 2).elect(1)
	for _, answering := range [][]uint64{nil, {1}, nil} { // the member reaches nobody, then one, and nobody again
		leader.tracker.Answered(2, leadership.Answer{Answering: answering})
		if hides := leader.describe().Voters[0].ReportsNoLinks; hides != (answering == nil) {
			t.Errorf("it lists %v, and ReportsNoLinks is %v", answering, hides)
		}
	}
}
