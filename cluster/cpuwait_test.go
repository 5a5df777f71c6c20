package cluster

import (
	"testing"
	"time"

	"go.etcd.io/raft/v3/raftpb"

	"ticketing.example/cluster/core"
	"ticketing.example/cluster/internal/transport"
	"ticketing.example/cluster/state"
)

// hold makes a probe that does not run report a steady wait.
func (p *cpuProbe) hold(wait time.Duration) {
	p.sleep.Store(&probeSleep{due: time.Now().Add(time.Hour), average: wait})
}

func TestCPUWaitFollowsLateWakeups(t *testing.T) {
	var p cpuProbe
	now := time.Now()
	for _, step := range []struct {
		sleeps            int
		late, least, most time.Duration
	}{
		{100, timerSlack, 0, 0},
		{100, 51 * time.Millisecond, 49 * time.Millisecond, 50 * time.Millisecond},
		{100, 0, 0, time.Millisecond},
		{1, time.Second, time.Second / wakeupsPerWrite, time.Second}, // one long pause explains a write as long
	} {
		for range step.sleeps {
			p.sleep.Store(&probeSleep{now, now.Add(cpuProbeInterval), p.wait(now)})
			now = now.Add(cpuProbeInterval + step.late)
		}
		if got := p.wait(now); got < step.least || got > step.most {
			t.Errorf("%+v: %v", step, got)
		}
	}
}

func TestCPUWaitExcusesOnlyTheMedian(t *testing.T) {
	const write = minStall
	for wait, wantBlamed := range map[time.Duration]bool{0: true, write / 20: true, write / wakeupsPerWrite: false} {
		n := byHand(t)
		n.view.Store(&view{Role: core.Leading, Voters: []uint64{2}})
		n.links.link(state.Member{Name: "n2", ID: 2})
		n.noteAnswer("n2", &helloAnswer{hello: hello{ID: 2, Sync: time.Millisecond}})
		n.meter.cpu.hold(wait)
		for range n.meter.recentSyncs {
			n.meter.recordSync(write)
		}
		n.meter.recordSync(slowestExcusedDisk)
		now := time.Now()
		n.diskWrites.begin(now.Add(-write))
		n.diskWrites.quorumTook = heartbeatInterval
		n.diskWrites.end(now)
		n.meter.cpu.hold(0) // the writes stay excused when the load is over
		n.links.maybeTransferForSlowDisk()
		if blamed := n.links.slowChecks > 0; blamed != wantBlamed {
			t.Errorf("with a CPU wait of %v, the median blames the disk: %v", wait, blamed)
		}
		if !n.diskWrites.stalledRecently() || n.diskWrites.lag.Load() == 0 {
			t.Errorf("a CPU wait of %v hides a stall or a lag", wait)
		}
	}
}

func TestCPUWaitExcusesNoDiskWithoutAFastWrite(t *testing.T) {
	var m meter
	m.cpu.hold(time.Second)
	for range m.recentSyncs {
		m.recordSync(slowestExcusedDisk + 1)
	}
	if excused := time.Duration(m.cpuInSync.Load()); excused != 0 {
		t.Errorf("%v of the median is excused", excused)
	}
}

func TestCPUWaitDoesNotExtendTheWriteTimeout(t *testing.T) {
	n := byHand(t)
	n.found(t, state.Member{Name: "n2", ID: 2})
	term := n.core.Term() + 1
	n.core.Campaign()
	n.passes(t)
	for _, vote := range []raftpb.MessageType{raftpb.MsgPreVoteResp, raftpb.MsgVoteResp} {
		if err := n.core.Step(&raftpb.Message{Type: &vote, From: new(uint64(2)), To: &n.id, Term: &term}); err != nil {
			t.Fatal(err)
		}
		n.passes(t)
	}
	clear(n.meter.recentSyncs[:]) // so that the timeout does not depend on this machine's disk
	n.meter.cpu.hold(time.Minute)

	var sent bool
	mesh, err := transport.NewMesh(transport.Hooks{Divert: func(m *raftpb.Message) bool {
		sent = m.GetType() == raftpb.MsgHeartbeat
		return true
	}}, n.log)
	if err != nil {
		t.Fatal(err)
	}
	defer mesh.Close()
	defer func(own *transport.Mesh) { n.mesh = own }(n.mesh)
	n.mesh = mesh

	for _, c := range []struct {
		write, usual time.Duration
		want         bool
	}{
		{minStall, 0, false},
		{minStall, time.Minute, true},
		{hungWriteTimeout + time.Second, time.Minute, false},
	} {
		sent = false
		n.meter.recentSyncs[0] = c.usual
		n.diskWrites.begin(time.Now().Add(-c.write))
		n.maybeKeepAlive()
		if sent != c.want {
			t.Errorf("a write of %v after one of %v: heartbeat sent: %v", c.write, c.usual, sent)
		}
	}
}
