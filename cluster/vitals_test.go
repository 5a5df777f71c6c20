package cluster

import (
	"context"
	"errors"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"syscall"
	"testing"
	"time"

	"ticketing.example/cluster/internal/transport"
	"ticketing.example/cluster/state"
	"ticketing.example/internal/replica"
	"ticketing.example/internal/test/need"
	"ticketing.example/internal/test/servertest"
)

// The data counts as gone if its files are deleted or its directories replaced, but not if new files succeed old ones.
func TestDataWatch(t *testing.T) {
	for change, want := range map[string]bool{
		"touch wal/2.wal snap/2.snap; rm wal/1.wal snap/1.snap": false,

		"rm -r wal snap":                             true,
		"rm wal/1.wal":                               true,
		"rm snap/1.snap":                             true,
		"mv wal old; cp -r old wal":                  true,
		"cp -r snap old; rm -r snap; cp -r old snap": true,
	} {
		dir, watch := t.TempDir(), dataWatch{}
		t.Cleanup(watch.close)
		for _, step := range []string{"mkdir wal snap; touch wal/1.wal wal/0.tmp", "touch snap/1.snap", change} {
			cmd := exec.Command("sh", "-ec", step)
			cmd.Dir = dir
			if err := cmd.Run(); err != nil {
				t.Fatal(err)
			}
			if gone, err := watch.isGone(dir); err != nil || gone != (want && step == change) {
				t.Errorf("after %q: gone is %v: %v", step, gone, err)
			}
		}
	}
}

// On an overlay of two file systems, a directory gets a new inode number once the kernel has evicted it, as a remount does.
func TestDataWatchOnAnOverlay(t *testing.T) {
	if !servertest.Isolate(t) {
		return
	}
	dir, watch := t.TempDir(), dataWatch{}
	t.Cleanup(watch.close)
	need.Require(t, syscall.Mount("tmpfs", dir, "tmpfs", 0, ""))
	defer syscall.Unmount(dir, syscall.MNT_DETACH)
	for _, step := range []string{
		`mkdir lower upper work data; mount -t tmpfs tmpfs lower
		mount -t overlay overlay -o lowerdir=lower,upperdir=upper,workdir=work,xino=off data
		cd data; mkdir wal snap; touch wal/1.wal snap/1.snap`,
		"mount --options-mode=ignore -o remount data",
	} {
		cmd := exec.Command("sh", "-ec", step)
		cmd.Dir = dir
		need.Require(t, cmd.Run())
		if gone, err := watch.isGone(dir + "/data"); gone || err != nil {
			t.Errorf("after %q: gone is %v: %v", step, gone, err)
		}
	}
}

// A fault lasts for the first 20 s. Its CPU wait is typical only while it fills 15 of the last 30 samples, and packet
// counts cover only those 30.
func TestSamplerIgnoresSpikesAndForgets(t *testing.T) {
	var s sampler
	for second := 1; second <= 60; second++ {
		next := sample{at: time.Unix(int64(second), 0)}
		if second <= 20 {
			next.cpuWait = time.Second
			next.traffic = map[uint64]transport.Traffic{2: {Sent: 20, Lost: 3}}
		}
		s.add(next)
		faulty := max(0, min(second, 20, 50-second))
		got := s.read()
		if isTypical := got.typical.CPUWaitSeconds == 1; isTypical != (faulty >= 15) {
			t.Errorf("second %d: %+v", second, got.typical)
		}
		if want := (linkTraffic{transport.Traffic{Sent: 20 * faulty, Lost: 3 * faulty}, faulty}); got.links[2] != want {
			t.Errorf("second %d: %+v, want %+v", second, got.links[2], want)
		}
	}
}

// faultOf maps each kind of network error to the link fault that a node reports.
func TestFaultOf(t *testing.T) {
	for err, want := range map[error]replica.LinkFault{
		&net.OpError{Op: "dial", Err: syscall.ECONNREFUSED}:           replica.LinkRefused,
		&net.OpError{Op: "dial", Err: syscall.EHOSTUNREACH}:           replica.LinkUnreachable,
		&net.OpError{Op: "dial", Err: os.ErrDeadlineExceeded}:         replica.LinkUnreachable,
		&net.OpError{Op: "dial", Err: &net.DNSError{IsTimeout: true}}: replica.LinkFailed,
		&net.OpError{Op: "read", Err: syscall.ETIMEDOUT}:              replica.LinkTimedOut,
		errors.New("tls: bad certificate"):                            replica.LinkFailed,
		nil:                                                           replica.LinkOtherNode,
	} {
		if got := faultOf(err); got != want {
			t.Errorf("%v: %s, want %s", err, got, want)
		}
	}
}

func TestOnlyRepeatedSmallAnswersShowABlackHole(t *testing.T) {
	n, peer := newSteppedNode(t), httptest.NewServer(http.NotFoundHandler())
	defer peer.Close()
	timeOut := func() replica.LinkFault {
		n.links.diagnose(state.Member{ID: 2, Peer: peer.Listener.Addr().String()}, 0, context.DeadlineExceeded)
		return n.lastFailure(2).fault
	}
	for range minSmallAnswers - 1 {
		if fault := timeOut(); fault != replica.LinkTimedOut {
			t.Errorf("an early failure is %s", fault)
		}
	}
	if !servertest.Until(func() bool { return timeOut() == replica.LinkOnlySmall }) {
		t.Error("the black hole is not found")
	}
	peer.Close()
	if fault := timeOut(); fault != replica.LinkTimedOut {
		t.Errorf("without an answer to the probe, the failure is %s", fault)
	}
	n.noteAnswer("n2", &helloAnswer{hello: hello{ID: 2}})
	if fault := n.lastFailure(2).fault; fault != "" {
		t.Errorf("%s outlives an answer", fault)
	}
}

func TestVitalsShowAStallAndAHungRaftLoop(t *testing.T) {
	n := newSteppedNode(t)
	n.mustLeadAsOnlyVoter(t)
	go n.notifier.run(t.Context().Done())
	if !servertest.Until(n.notifier.isServing) {
		t.Fatal("not serving")
	}
	n.sampler.add(sample{at: time.Now().Add(-raftHangsAfter - time.Second)})
	if r := n.ownVitals(); r.Serving || r.NotReady == "" {
		t.Errorf("with an old sample: %+v", r)
	}
	n.sampler.add(sample{at: time.Now().Add(time.Hour), stalled: 4 * time.Second}) // stays recent on a slow machine
	if r := n.ownVitals(); !r.Serving || r.StalledSeconds != 4 {
		t.Errorf("with a recent sample: %+v", r)
	}
}

// A closed connection shows a member's exit 2 s before its silence does.
func TestVitalsShowAMissingConnectionAtOnce(t *testing.T) {
	n := newSteppedNode(t)
	if n.describeLink(2, linkTraffic{}).Disconnected {
		t.Error("a member that has never answered counts as disconnected")
	}
	n.noteAnswer("n2", &helloAnswer{hello: hello{ID: 2}})
	if !n.describeLink(2, linkTraffic{}).Disconnected {
		t.Error("a member that answers, and has no connection, does not count as disconnected")
	}
}

func TestAMemberIsBackOnlyAfterAnAbsence(t *testing.T) {
	var h peerInfo
	now := time.Now()
	for _, step := range []struct {
		gap    time.Duration
		isBack bool
	}{{0, true}, {helloInterval, false}, {absentAfter, false}, {absentAfter + 1, true}} {
		now = now.Add(step.gap)
		h.noteContact(now)
		if h.backAt.Equal(now) != step.isBack {
			t.Errorf("%+v: back at %v, now is %v", step, h.backAt, now)
		}
	}
}

func TestStatusNamesAMemberThatIsJustBack(t *testing.T) {
	n := newSteppedNode(t)
	n.mustBootstrap(t, state.Member{Name: "n2", ID: 2}, state.Member{Name: "n3", ID: 3})
	n.updatePeers(func(t *peerTable) {
		t.edit(2).backAt = time.Now().Add(time.Hour) // stays recent on a slow machine
		t.edit(3).backAt = time.Now().Add(-justBackFor)
	})
	justBack := map[string]bool{}
	for _, m := range n.Status().Members {
		justBack[m.Name] = m.JustBack
	}
	if !justBack["n2"] || justBack["n1"] || justBack["n3"] {
		t.Errorf("just back: %v, want only n2", justBack)
	}
}
