package core

import (
	"fmt"
	"strings"
	"testing"

	"go.etcd.io/raft/v3/raftpb"
	"pgregory.net/rapid"

	"ticketing.example/internal/replica"
	_ "ticketing.example/internal/test/seed" // every run draws the same
)

// With any turns, and any node cut off for any time: turns are
// confirmed in their order, none without a majority, and all in the end, or the
// lead was lost and they are accounted for.
func TestTurnsAreConfirmedInOrderOrDeposed(t *testing.T) {
	rapid.Check(t, func(rt *rapid.T) {
		w := newNet(t, 3)
		n := w.elect(1)
		var seq [loops]uint64
		var frozen [loops]uint64 // each loop's last confirmed turn when the quorum was lost
		token := uint64(0)
		alone := false
		steps := rapid.SliceOfN(rapid.IntRange(0, 9), 1, 80).Draw(rt, "steps")
		for _, step := range steps {
			if n.Role() != Leading {
				break
			}
			loop := step % loops
			switch {
			case step < 4: // records
				seq[loop]++
				token++
				n.Submit(replica.Turn{Loop: loop, Seq: seq[loop], Epoch: n.epoch, Records: grant(fmt.Sprint(token), token), Read: step < 2})
			case step < 6:
				seq[loop]++
				n.Submit(replica.Turn{Loop: loop, Seq: seq[loop], Epoch: n.epoch, Read: true})
			case step == 6:
				w.pass(1)
			case step == 7:
				w.runUntilIdle()
			case step == 8:
				w.runUntilIdle()
				alone = !alone
				w.cut[2], w.cut[3] = alone, alone
				frozen = n.confirmed
			case step == 9:
				w.tick(1)
			}
			if alone && n.confirmed != frozen {
				t.Fatalf("confirmed %v without a majority; %v were before", n.confirmed, frozen)
			}
		}
		clear(w.cut)
		w.runUntilIdle()
		w.tick(2)
		if len(n.deposes) == 0 {
			if n.confirmed != seq {
				t.Fatalf("confirmed %v of %v", n.confirmed, seq)
			}
			if passes, waiting := n.Unconfirmed(); passes+waiting != 0 {
				t.Fatalf("%d passes and %d turns are left", passes, waiting)
			}
			if n.Machine().Len() != int(token) {
				t.Fatalf("%d keys, want %d", n.Machine().Len(), token)
			}
			return
		}
		for loop, p := range n.deposes[0].Proposed {
			if p > seq[loop] || p < n.confirmed[loop] && p != 0 {
				t.Fatalf("loop %d: %d proposed, %d confirmed, %d submitted", loop, p, n.confirmed[loop], seq[loop])
			}
		}
	})
}

// More passes than the queue was made for wait for a majority, in order.
func TestManyPassesWait(t *testing.T) {
	w := newNet(t, 3)
	n := w.elect(1)
	w.cut[2], w.cut[3] = true, true
	const many = 1000
	for i := uint64(1); i <= many; i++ {
		records := grant(fmt.Sprint(i), i)
		if i%3 == 0 {
			records = nil
		}
		n.submit(int(i%loops), (i+1)/loops, records)
		w.pass(1)
	}
	if passes, _ := n.Unconfirmed(); passes != many {
		t.Fatalf("%d passes wait", passes)
	}
	if n.confirmed != [loops]uint64{} {
		t.Fatalf("confirmed %v", n.confirmed)
	}
	clear(w.cut)
	w.tick(3)
	if n.confirmed != [loops]uint64{many / 2, many / 2} {
		t.Errorf("confirmed %v", n.confirmed)
	}
	w.equal()
}

// A turn larger than an entry should be is an entry of its own, and the next
// turns are in the next.
func TestLargeTurnsAreSeveralEntries(t *testing.T) {
	w := newNet(t, 3)
	n := w.elect(1)
	before := n.Machine().Index()
	key := make([]byte, 100)
	token := uint64(0)
	for seq := uint64(1); seq <= 3; seq++ {
		var records []byte
		for len(records) < maxEntry*2/3 {
			token++
			copy(key, fmt.Sprintf("%0100d", token))
			records = append(records, grant(string(key), token)...)
		}
		n.submit(0, seq, records)
	}
	w.runUntilIdle()
	if got := n.Machine().Index() - before; got != 2 {
		t.Errorf("%d entries", got)
	}
	if n.confirmed[0] != 3 || n.Machine().Len() != int(token) {
		t.Errorf("confirmed %d, %d keys of %d", n.confirmed[0], n.Machine().Len(), token)
	}
}

// A follower that was away gets the log piece by piece: all of it at once would hold up the leader.
func TestFollowerCatchesUpPieceByPiece(t *testing.T) {
	w := newNet(t, 3)
	n := w.elect(1)
	w.cut[3] = true
	key := strings.Repeat("k", 100)
	for seq, token := uint64(1), uint64(0); seq <= 20; seq++ {
		var records []byte
		for len(records) < maxEntry {
			token++
			records = append(records, grant(key, token)...)
			records = replica.AppendRecord(records, &replica.Record{Kind: replica.RecordRelease, Token: token, Key: []byte(key)})
		}
		n.submit(0, seq, records)
		w.runUntilIdle()
	}
	most, piece := 0, 0
	w.lost = func(m *raftpb.Message) bool {
		if m.GetTo() != 3 {
			piece = 0
			return false
		}
		for _, e := range m.GetEntries() {
			piece += len(e.GetData())
		}
		most = max(most, piece)
		return false
	}
	clear(w.cut)
	w.tick(5)
	w.equal()
	if most > 2*maxInflightBytes {
		t.Errorf("%d bytes were sent at once", most)
	}
}

// A majority that answers to an earlier question has not answered a later one.
func TestReadIsProvedByItsOwnQuestion(t *testing.T) {
	w := newNet(t, 3)
	n := w.elect(1)
	n.submit(0, 1, nil)
	w.pass(1) // the followers have the question
	w.cut[2], w.cut[3] = true, true
	n.submit(1, 1, nil)
	w.pass(1) // and not this one
	clear(w.cut)
	w.pass(2)
	for n.HasReady() {
		w.pass(1)
	}
	if n.confirmed != [loops]uint64{1, 0} {
		t.Errorf("confirmed %v, want the first read alone", n.confirmed)
	}
	w.tick(1)
	if n.confirmed != [loops]uint64{1, 1} {
		t.Errorf("confirmed %v after a heartbeat", n.confirmed)
	}
}

// A turn that asks no node does not overtake one that waits for an answer, on
// any loop.
func TestSilentTurnWaitsBehindARead(t *testing.T) {
	w := newNet(t, 3)
	n := w.elect(1)
	w.cut[2], w.cut[3] = true, true
	n.submit(0, 1, nil)
	w.runUntilIdle()
	n.Submit(replica.Turn{Loop: 1, Seq: 1, Epoch: n.epoch})
	w.runUntilIdle()
	if n.confirmed != [loops]uint64{} {
		t.Errorf("confirmed %v", n.confirmed)
	}
}

// answerAfterWrite does a pass, which must send nothing, and returns what the node sends after that pass's write.
func (n *node) answerAfterWrite(t *testing.T) []*raftpb.Message {
	t.Helper()
	r, err := n.Ready(0)
	if err != nil {
		t.Fatal(err)
	}
	if len(r.Messages) != 0 {
		t.Errorf("the pass sends %v, want nothing before the write", r.Messages)
	}
	if early := n.Persisted(); len(early) != 0 {
		t.Errorf("the end of the pass sends %v, want nothing before the write", early)
	}
	if n.backlog.Next() == nil {
		t.Fatal("the pass has queued no write")
	}
	return n.Synced()
}

// What a node says about its disk waits for the disk; what it proposes does not.
func TestAnswersWaitForTheDisk(t *testing.T) {
	w := newNet(t, 3)
	n := w.elect(1)
	n.submit(0, 1, grant("a", 1))
	r, err := n.Ready(0)
	if err != nil {
		t.Fatal(err)
	}
	if len(r.Entries) != 1 {
		t.Fatalf("Ready has %d entries to write, want 1", len(r.Entries))
	}
	sent := 0
	for _, m := range r.Messages {
		sent += len(m.GetEntries())
	}
	if sent != 2 {
		t.Errorf("the entry went to %d followers before it was on the leader's disk", sent)
	}
	w.send(1, r.Messages)
	if after := w.nodes[2].answerAfterWrite(t); len(after) != 1 || after[0].GetIndex() != n.Machine().Index()+1 {
		t.Errorf("then it sends %v", after)
	}

	voter := newNet(t, 3).nodes[2]
	last := voter.Machine()
	if err := voter.Step(&raftpb.Message{Type: raftpb.MsgVote.Enum(), From: new(uint64(1)), To: new(uint64(2)),
		Term: new(voter.Term() + 1), Index: new(last.Index()), LogTerm: new(last.Term())}); err != nil {
		t.Fatal(err)
	}
	if after := voter.answerAfterWrite(t); len(after) != 1 || after[0].GetType() != raftpb.MsgVoteResp || after[0].GetReject() {
		t.Errorf("then it sends %v", after)
	}
}

// Turns of a lead that has ended are dropped, even when the node leads again.
func TestTurnsOfAnEpochThatIsOverAreDropped(t *testing.T) {
	w := newNet(t, 1)
	n := w.elect(1)
	n.submit(0, 1, grant("a", 1))
	n.depose()
	w.runUntilIdle()
	if n.epoch != 2 {
		t.Fatalf("epoch %d", n.epoch)
	}
	n.Submit(replica.Turn{Loop: 0, Seq: 3, Epoch: 1, Records: grant("b", 3)})
	w.runUntilIdle()
	if n.Machine().Len() != 0 || n.confirmed[0] != 0 || n.Counts().Dropped != 2 {
		t.Errorf("%d keys, confirmed %d, dropped %d", n.Machine().Len(), n.confirmed[0], n.Counts().Dropped)
	}
}

// When raft drops a proposal, earlier ones may still be applied. The next lead begins when they are,
// because its shards must know of them.
func TestNextEpochKnowsWhatWasProposed(t *testing.T) {
	w := newNet(t, 3)
	n := w.elect(1)
	w.cut[2], w.cut[3] = true, true
	n.submit(0, 1, grant("a", 1))
	w.pass(1)
	n.depose()
	w.runUntilIdle()
	if n.Role() != Deposed || len(n.leads) != 1 {
		t.Fatalf("the node is %v", n.Role())
	}
	clear(w.cut)
	w.tick(2)
	if n.Role() != Leading || len(n.leads) != 2 || n.Machine().Len() != 1 {
		t.Fatalf("the node is %v with %d keys", n.Role(), n.Machine().Len())
	}
	n.submit(0, 2, grant("b", 2))
	w.runUntilIdle()
	if got := n.deposes[0].Proposed[0]; n.confirmed[0] != 2 || got != 1 {
		t.Errorf("confirmed %d; of the lead before, turn %d was the last that was proposed, want 1", n.confirmed[0], got)
	}
}
