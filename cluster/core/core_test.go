package core

import (
	"errors"
	"fmt"
	"testing"
	"time"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"

	"ticketing.example/cluster/state"
	"ticketing.example/internal/replica"
)

func TestLeaderServesAfterAnEntryOfItsOwnTerm(t *testing.T) {
	w := newNet(t, 3)
	n := w.nodes[1]
	n.Campaign()
	for id := uint64(0); n.Role() == Follower; id++ {
		w.pass(id%3 + 1)
	}
	if n.Role() != Elected || len(n.leads) != 0 {
		t.Fatalf("right after the election the node is %v, want elected", n.Role())
	}
	n.submit(0, 1, grant("early", 1))
	w.runUntilIdle()
	if n.Role() != Leading || len(n.leads) != 1 || n.leads[0].Epoch != 1 {
		t.Fatalf("the node is %v and was told to lead %d times", n.Role(), len(n.leads))
	}
	if n.confirmed[0] != 0 || n.Machine().Len() != 0 {
		t.Error("a turn from before the lead was taken")
	}
	if w.nodes[2].follow != "c1" || w.nodes[3].follow != "c1" || n.follow != "" {
		t.Errorf("followers were told %q and %q, the leader %q", w.nodes[2].follow, w.nodes[3].follow, n.follow)
	}
}

// A follower sends clients to the leader's present address.
func TestFollowersLearnTheNewAddressOfTheLeader(t *testing.T) {
	w := newNet(t, 3)
	n := w.elect(1)
	if err := n.SetMember(state.Member{ID: 1, Name: "n1", Client: "new"}); err != nil {
		t.Fatal(err)
	}
	w.runUntilIdle()
	w.tick(1)
	if got := w.nodes[2].follow; got != "new" {
		t.Errorf("the leader is said to be at %q, want %q", got, "new")
	}
}

func TestTurnsOfAPassAreOneEntry(t *testing.T) {
	w := newNet(t, 3)
	n := w.elect(1)
	before := n.Machine().Index()
	n.submit(0, 1, grant("a", 1))
	n.submit(1, 1, grant("b", 2))
	n.submit(0, 2, grant("c", 3))
	w.runUntilIdle()
	if n.confirmed != [loops]uint64{2, 1} {
		t.Errorf("confirmed %v", n.confirmed)
	}
	if got := n.Machine().Index() - before; got != 1 {
		t.Errorf("%d entries for one pass", got)
	}
	if got, want := *n.Counts(), (replica.Counts{Elections: 1, Proposals: 1, Turns: 3}); got != want {
		t.Errorf("counted %+v, want %+v", got, want)
	}
	w.tick(1)
	w.equal()
	if n.Machine().Len() != 3 {
		t.Errorf("%d keys are held, want 3", n.Machine().Len())
	}
}

func TestNothingIsConfirmedWithoutAMajority(t *testing.T) {
	w := newNet(t, 3)
	n := w.elect(1)
	w.cut[2], w.cut[3] = true, true
	n.submit(0, 1, grant("a", 1))
	n.submit(1, 1, nil)
	w.runUntilIdle()
	n.submit(1, 2, nil)
	w.runUntilIdle()
	if n.confirmed != [loops]uint64{} {
		t.Fatalf("confirmed %v without a majority", n.confirmed)
	}
	w.cut[2] = false
	w.tick(2)
	if n.confirmed != [loops]uint64{1, 2} {
		t.Errorf("confirmed %v with a majority, want 1 and 2", n.confirmed)
	}
}

func TestReadsTakeAReadIndexAndNoEntry(t *testing.T) {
	w := newNet(t, 3)
	n := w.elect(1)
	before := n.Machine().Index()
	n.submit(0, 1, nil)
	n.submit(1, 1, nil)
	w.runUntilIdle()
	if n.confirmed != [loops]uint64{1, 1} || n.Machine().Index() != before || n.Counts().Reads != 1 {
		t.Errorf("confirmed %v, %d entries, %d read indexes", n.confirmed, n.Machine().Index()-before, n.Counts().Reads)
	}
	w.cut[2], w.cut[3] = true, true
	n.Submit(replica.Turn{Loop: 1, Seq: 2, Epoch: n.epoch}) // reveals nothing, and is in the same batch
	n.submit(0, 2, nil)
	w.runUntilIdle()
	if n.confirmed[0] != 1 {
		t.Error("a read was confirmed by a leader that is cut off")
	}
}

// A turn that reveals nothing keeps its place in the order and asks no other node.
func TestSilentTurnsKeepTheirPlace(t *testing.T) {
	w := newNet(t, 3)
	n := w.elect(1)
	w.cut[2], w.cut[3] = true, true
	n.Submit(replica.Turn{Loop: 0, Seq: 1, Epoch: n.epoch})
	w.runUntilIdle()
	if n.confirmed[0] != 1 {
		t.Error("a turn with nothing to prove waits")
	}
	n.submit(0, 2, grant("a", 1))
	w.runUntilIdle()
	n.Submit(replica.Turn{Loop: 0, Seq: 3, Epoch: n.epoch})
	w.runUntilIdle()
	if n.confirmed[0] != 1 {
		t.Errorf("turn %d overtook one that is not confirmed", n.confirmed[0])
	}
}

func TestDeposedLeaderSaysWhatMayYetBeApplied(t *testing.T) {
	w := newNet(t, 3)
	n := w.elect(1)
	w.cut[1] = true
	n.submit(0, 1, grant("a", 1))
	w.runUntilIdle()
	w.elect2(t, 2)
	w.cut[1] = false
	n.submit(0, 2, grant("b", 2)) // node 1 does not know yet that it was replaced
	w.tick(3)
	if len(n.deposes) != 1 || n.Role() != Follower {
		t.Fatalf("deposed %d times, the node is %v", len(n.deposes), n.Role())
	}
	d := n.deposes[0]
	if d.Epoch != 1 {
		t.Errorf("the deposed leader's epoch is %d, want 1", d.Epoch)
	}
	if d.Proposed[1] != 0 {
		t.Errorf("the last proposed turn of the idle loop 1 is %d, want 0", d.Proposed[1])
	}
	if d.Proposed[0] < 1 {
		t.Errorf("the last proposed turn of loop 0 is %d, want at least 1", d.Proposed[0])
	}
	if n.confirmed[0] != 0 || n.follow != "c2" {
		t.Errorf("confirmed %d, follows %q", n.confirmed[0], n.follow)
	}
	w.equal()
	if n.Machine().Len() != 0 {
		t.Error("an entry that no majority had is applied")
	}
}

// An entry that a majority has when leadership is lost is confirmed, so its clients get their answers.
func TestDeposedLeaderConfirmsWhatIsCommitted(t *testing.T) {
	w := newNet(t, 3)
	n := w.elect(1)
	n.submit(0, 1, grant("a", 1))
	w.pass(1)
	w.pass(2)
	if err := n.Step(&raftpb.Message{Type: raftpb.MsgHeartbeat.Enum(), From: new(uint64(3)), To: new(uint64(1)), Term: new(n.Term() + 1)}); err != nil {
		t.Fatal(err)
	}
	w.pass(1)
	if n.confirmed[0] != 1 || len(n.deposes) != 1 {
		t.Errorf("confirmed %d, deposed %d times", n.confirmed[0], len(n.deposes))
	}
}

// A leader that is cut off steps down, so that its clients ask another node. When it is back, it
// does not disturb the next leader.
func TestLeaderWithoutMajority(t *testing.T) {
	w := newNet(t, 3)
	n := w.elect(1)
	w.cut[1] = true
	next := w.nodes[2]
	next.Disconnected(1) // so that it is the first to stand for election
	w.nodes[3].Disconnected(1)
	w.tick(5 * electionTicks)
	if n.Role() != Follower || len(n.deposes) != 1 {
		t.Errorf("without a majority the node is %v", n.Role())
	}
	term := next.Term()
	clear(w.cut)
	w.tick(2 * electionTicks)
	if next.Role() != Leading || next.Term() != term || len(next.deposes) != 0 {
		t.Errorf("the next leader is %v in term %d, want leading in %d", next.Role(), next.Term(), term)
	}
}

// A leader does not redirect clients to itself, even if Raft drops a turn before it reports the new leader.
func TestLeaderWithoutMajorityDoesNotNameItself(t *testing.T) {
	w := newNet(t, 3)
	n := w.elect(1)
	w.cut[1] = true
	for seq := uint64(1); len(n.deposes) == 0; seq++ {
		n.Tick()
		n.submit(0, seq, grant("a", seq))
		w.runUntilIdle()
	}
	if got := n.deposes[0].Leader; got != "" {
		t.Errorf("the leader is said to be at %q", got)
	}
}

// elect2 lets the others elect a node while the leader is cut off.
func (w *net) elect2(t *testing.T, id uint64) {
	t.Helper()
	for range 3 * electionTicks { // until the followers do not believe in the old leader any more
		for id, n := range w.nodes {
			if !w.cut[id] {
				n.Tick()
			}
		}
		w.runUntilIdle()
		if w.nodes[id].Role() == Leading {
			return
		}
		for other, n := range w.nodes {
			if other != id && !w.cut[other] && n.Role() == Leading {
				if err := n.Transfer(id); err != nil {
					t.Fatal(err)
				}
				w.runUntilIdle()
			}
		}
	}
	if w.nodes[id].Role() != Leading {
		t.Fatalf("node %d is %v", id, w.nodes[id].Role())
	}
}

func TestTransferHandsOverWhatIsConfirmedAndNothingElse(t *testing.T) {
	w := newNet(t, 3)
	n := w.elect(1)
	n.submit(0, 1, grant("a", 1))
	if r, err := n.Ready(0); err != nil || len(r.Entries) != 1 {
		t.Fatal("nothing was proposed", err)
	} else {
		w.send(1, r.Messages)
	}
	if err := n.Transfer(0); err != nil {
		t.Fatal(err)
	}
	n.submit(0, 2, grant("b", 2))
	w.send(1, n.Persisted())
	w.runUntilIdle()
	if n.Role() != Follower || n.confirmed[0] != 1 {
		t.Fatalf("the old leader is %v and has confirmed %d", n.Role(), n.confirmed[0])
	}
	if p := n.deposes[0].Proposed[0]; p != 1 {
		t.Errorf("turn %d is said to be proposed, want 1", p)
	}
	if w.nodes[2].Role() != Leading && w.nodes[3].Role() != Leading {
		t.Error("no node leads")
	}
	w.tick(1)
	w.equal()
}

// A leader that is not sure that it leads has grants to confirm. It does so before it transfers leadership.
func TestTransferWaitsForTheProof(t *testing.T) {
	w := newNet(t, 3)
	n := w.elect(1)
	n.submit(0, 1, grant("a", 1))
	w.pass(1)
	w.pass(2)
	w.now += leadershipValidFor + 1 // the leader stalls
	w.lost = func(m *raftpb.Message) bool { return m.GetType() == raftpb.MsgHeartbeatResp }
	w.runUntilIdle()
	if err := n.Transfer(2); err != nil {
		t.Fatal(err)
	}
	w.runUntilIdle()
	w.lost = nil
	w.tick(1)
	if n.confirmed[0] != 1 || w.nodes[2].Role() != Leading {
		t.Errorf("turn %d is confirmed, and node 2 is %v", n.confirmed[0], w.nodes[2].Role())
	}
}

// Without a name, leadership goes to the node that lacks nothing.
func TestTransferToTheNodeThatIsFurthest(t *testing.T) {
	for behind, furthest := range map[uint64]uint64{2: 3, 3: 2} {
		w := newNet(t, 3)
		n := w.elect(1)
		w.cut[behind] = true
		n.submit(0, 1, grant("a", 1))
		w.runUntilIdle()
		if err := n.Transfer(0); err != nil {
			t.Fatal(err)
		}
		w.runUntilIdle()
		if got := w.nodes[furthest].Role(); got != Leading {
			t.Errorf("node %d is %v", furthest, got)
		}
	}
}

// A server whose node transfers leadership can send its clients on at once.
func TestTransferNamesTheNextLeader(t *testing.T) {
	w := newNet(t, 3)
	n := w.elect(1)
	next, _ := n.Machine().Member(2)
	if err := n.Transfer(2); err != nil {
		t.Fatal(err)
	}
	w.runUntilIdle()
	if got := n.deposes[0].Leader; next.Client == "" || got != next.Client {
		t.Errorf("the leader is said to be at %q, want %q", got, next.Client)
	}
	if n.follow != next.Client {
		t.Errorf("it follows %q", n.follow)
	}
}

// If that node does not lead after all, the word is taken back.
func TestNextLeaderThatDoesNotLead(t *testing.T) {
	w := newNet(t, 3)
	n := w.elect(1)
	if err := n.Transfer(2); err != nil {
		t.Fatal(err)
	}
	w.pass(1) // 2 is told
	w.pass(2) // 2 asks for votes
	w.cut[2], w.cut[3] = true, true
	w.pass(1)
	if n.Role() != Follower || n.deposes[0].Leader == "" {
		t.Fatalf("%v, the leader is said to be at %q", n.Role(), n.deposes[0].Leader)
	}
	n.follow = "still"
	w.tick(electionTicks - 1)
	if n.follow != "still" {
		t.Errorf("taken back too early")
	}
	w.tick(1)
	if n.follow != "" {
		t.Error("a leader that is none is still named")
	}
}

func TestTransferToTheDeadIsGivenUp(t *testing.T) {
	w := newNet(t, 3)
	n := w.elect(1)
	if err := n.Transfer(3); err != nil {
		t.Fatal(err)
	}
	w.cut[3] = true
	n.submit(0, 1, grant("a", 1))
	w.tick(electionTicks + 2)
	if n.gaveUp != 1 || n.confirmed[0] != 1 || n.Role() != Leading {
		t.Errorf("given up %d times, confirmed %d, %v", n.gaveUp, n.confirmed[0], n.Role())
	}
	w.lost = func(m *raftpb.Message) bool { return len(m.GetEntries()) > 0 }
	n.submit(0, 2, grant("b", 2))
	w.runUntilIdle()
	if err := n.Transfer(2); err != nil {
		t.Fatal(err)
	}
	w.tick(transferTicks + 1)
	if n.gaveUp != 2 {
		t.Error("it waits without end for an entry that no other node gets")
	}
}

// A leader whose decision does not fit the state stops; the others go on.
func TestEntryThatDoesNotFitEndsItsNode(t *testing.T) {
	w := newNet(t, 3)
	n := w.elect(1)
	n.submit(0, 1, grant("a", 1))
	w.runUntilIdle()
	n.submit(0, 2, grant("a", 2)) // held
	w.pass(1)
	w.pass(2)
	if _, err := n.Ready(0); !errors.Is(err, ErrDefect) {
		t.Fatalf("it goes on: %v", err)
	}
	delete(w.nodes, 1)
	w.nodes[2].Campaign()
	for range 3 * electionTicks {
		w.now += TickMillis * time.Millisecond
		for _, id := range []uint64{2, 3} {
			w.nodes[id].Tick()
			w.pass(id)
		}
	}
	for _, id := range []uint64{2, 3} {
		if m := w.nodes[id].Machine(); m.Len() != 1 || m.Counter() != 1 || w.nodes[id].Counts().Misfits != 1 {
			t.Errorf("node %d has %d keys and token %d", id, m.Len(), m.Counter())
		}
	}
	again := w.start(1, n.storage) // the entry is still in its log, and is not this process's decision
	w.tick(5)
	if again.Counts().Misfits != 1 || again.Machine().Len() != 1 {
		t.Errorf("after a restart it has met %d such entries and has %d keys", again.Counts().Misfits, again.Machine().Len())
	}
}

func TestNewcomerLearnsThenVotes(t *testing.T) {
	w := newNet(t, 3)
	n := w.elect(1)
	n.submit(0, 1, grant("a", 1))
	w.runUntilIdle()
	w.start(4, raft.NewMemoryStorage())
	w.nodes[4].clock.now = -time.Hour // node 4's process has waited for an hour
	if err := n.AddLearner(state.Member{ID: 4, Name: "n4", Client: "c4"}); err != nil {
		t.Fatal(err)
	}
	w.runUntilIdle()
	if got := len(w.nodes[4].Conf().GetLearners()); got != 1 {
		t.Errorf("the newcomer knows %d learners, want itself", got)
	}
	if got := w.nodes[4].Clock() - n.Clock(); got.Abs() > time.Second {
		t.Errorf("the clock of the newcomer is %v ahead", got)
	}
	if err := n.Transfer(4); !errors.Is(err, ErrIgnored) {
		t.Errorf("a node without a vote takes the lead: %v", err)
	}
	if err := n.AddLearner(state.Member{ID: 5, Name: "n3"}); err != nil { // the name of another disk
		t.Fatal(err)
	}
	w.runUntilIdle()
	if got := n.Conf().GetLearners(); len(got) != 1 {
		t.Errorf("the learners are %d, want node 4 alone", got)
	}
	w.tick(4 * promoteTicks)
	if got := len(n.Conf().GetVoters()); got != 4 {
		t.Fatalf("%d voters, want 4", got)
	}
	w.equal()
	if m, ok := w.nodes[4].Machine().Member(4); !ok || m.Client != "c4" {
		t.Errorf("the newcomer knows %+v of itself", m)
	}
	if err := n.Transfer(4); err != nil {
		t.Fatal(err)
	}
	w.runUntilIdle()
	if w.nodes[4].Role() != Leading {
		t.Fatalf("the newcomer is %v", w.nodes[4].Role())
	}
	one, _ := n.Machine().Member(1)
	if err := w.nodes[4].Remove(one); err != nil {
		t.Fatal(err)
	}
	w.tick(2)
	if got := len(w.nodes[4].Conf().GetVoters()); got != 3 {
		t.Errorf("%d voters after the removal, want 3", got)
	}
	if _, ok := w.nodes[4].Machine().Member(1); ok {
		t.Error("the removed member is still known")
	}
}

// A snapshot of another version ends the node, which cannot follow the others. One that is damaged
// is sent again.
func TestSnapshotOfAnotherVersionIsRefused(t *testing.T) {
	for at, ignored := range map[int]bool{7: false, 20: true} { // a byte of the version, and one behind it
		w := newNet(t, 3)
		s := genesis(t, 3)
		s.Data[at] += 100
		s.Metadata.Index = new(uint64(100))
		err := w.nodes[2].Step(&raftpb.Message{Type: raftpb.MsgSnap.Enum(), From: new(uint64(1)), To: new(uint64(2)),
			Term: new(uint64(5)), Snapshot: s})
		if err == nil || errors.Is(err, ErrIgnored) != ignored {
			t.Errorf("byte %d is changed: %v", at, err)
		}
		if w.nodes[2].Machine().Index() != 3 {
			t.Error("it was loaded")
		}
	}
}

// What this node's own server did not decide is not proposed.
func TestOthersProposeNothingHere(t *testing.T) {
	w := newNet(t, 3)
	n := w.elect(1)
	before := n.Machine().Index()
	for _, kind := range []raftpb.MessageType{raftpb.MsgProp, raftpb.MsgReadIndex, raftpb.MsgTransferLeader} {
		m := &raftpb.Message{Type: kind.Enum(), From: new(uint64(2)), To: new(uint64(1)), Entries: []*raftpb.Entry{{Data: grant("a", 1)}}}
		if err := n.Step(m); !errors.Is(err, ErrIgnored) {
			t.Errorf("Step with another node's %v returned %v, want ErrIgnored", kind, err)
		}
	}
	w.runUntilIdle()
	if n.Machine().Index() != before || n.Role() != Leading {
		t.Errorf("%d entries, %v", n.Machine().Index()-before, n.Role())
	}
}

// A node that answers is active at every tick, also when raft has just checked
// its majority; one that does not is active no more.
func TestActiveMeansHeardOfLately(t *testing.T) {
	w := newNet(t, 3)
	n := w.elect(1)
	w.cut[3] = true
	for tick := range 3 * electionTicks {
		w.tick(1)
		for p := range n.Others() {
			if want := p.ID == 2; p.Active != want && (want || tick > electionTicks) {
				t.Fatalf("after %d ticks node %d is active: %v", tick+1, p.ID, p.Active)
			}
		}
		n.Tick() // before anybody can answer
		for p := range n.Others() {
			if p.ID == 2 && !p.Active {
				t.Fatalf("after %d ticks node 2, which answers, is not active", tick+1)
			}
		}
	}
	if err := n.Transfer(3); !errors.Is(err, ErrIgnored) {
		t.Errorf("the lead is handed to a node that does not answer: %v", err)
	}
}

// A node that waits neither votes nor stands for election.
func TestNodeThatWaitsTakesNoPart(t *testing.T) {
	w := newNet(t, 3)
	n := w.nodes[3]
	n.passive = true
	w.cut[1] = true
	w.tick(3 * electionTicks)
	if w.nodes[2].Role() != Follower || n.Term() != 1 || n.raft.BasicStatus().RaftState != raft.StateFollower {
		t.Fatalf("node 2 is %v, the node that waits is %v in term %d", w.nodes[2].Role(), n.raft.BasicStatus().RaftState, n.Term())
	}
	n.TakePart()
	w.elect(2)
}

// A node that lacks many entries would only make it harder to have a majority.
func TestLearnerThatLagsHasNoVote(t *testing.T) {
	for name, c := range map[string]struct {
		snapshotLost, silent bool
		entries              uint64 // number of entries that the learner lacks
		votes                bool
	}{
		"it has no data":     {snapshotLost: true},
		"it does not answer": {silent: true},
		"it lacks many":      {entries: promoteLag + 10},
		"it lacks few":       {entries: 10, votes: true},
	} {
		w := newNet(t, 3)
		n := w.elect(1)
		w.start(4, raft.NewMemoryStorage())
		w.lost = func(m *raftpb.Message) bool { return c.snapshotLost && m.GetType() == raftpb.MsgSnap }
		if err := n.AddLearner(state.Member{ID: 4, Name: "n4"}); err != nil {
			t.Fatal(err)
		}
		w.runUntilIdle()
		if c.entries > 0 {
			w.lost = func(m *raftpb.Message) bool { return m.GetTo() == 4 && m.GetType() == raftpb.MsgApp }
		}
		for i := range c.entries {
			n.submit(0, i+1, grant(fmt.Sprint(i), i+1))
			w.runUntilIdle()
		}
		if c.silent {
			w.cut[4] = true
			delete(n.lastHeard, 4)
		}
		w.tick(2 * promoteTicks)
		if votes := len(n.Conf().GetVoters()) == 4; votes != c.votes {
			t.Errorf("%s: that it votes is %v", name, votes)
		}
	}
}
