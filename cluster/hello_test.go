package cluster

import (
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"ticketing.example/cluster/state"
	"ticketing.example/internal/config/credentials"
	"ticketing.example/internal/test/servertest"
)

func TestOnlyMembersCompareSecrets(t *testing.T) {
	n := newSteppedNode(t)
	n.mustBootstrap(t, state.Member{Name: "n2", ID: 2}, state.Member{Name: "n3"})
	n.CompareSecrets([]byte("secret"))
	share := credentials.NewComparer([]byte("guess")).Share()
	for id, member := range map[uint64]bool{0: false, 2: true, 7: false} {
		if a := n.mustAnswerHello(t, hello{Cluster: "test", ID: id, SecretShare: share}); (a.SecretProof != nil) != member {
			t.Errorf("disk %d gets the proof %x", id, a.SecretProof)
		}
	}
}

func TestHellosKeepTheirConnection(t *testing.T) {
	t.Parallel()
	r := startCluster(t, 2)
	n := r.awaitLeader()
	other := r.nodeOtherThan(n)
	member, _ := n.view.Load().member(other.id)
	p := &peer{member: member, client: n.links.helloClient()}
	keepsConnOfAge := func(age time.Duration) bool {
		dialed := time.Now().Add(-age)
		p.lastRedial = dialed
		n.links.maybeRedial(p)
		return p.lastRedial.Equal(dialed)
	}
	if !servertest.Until(func() bool { return keepsConnOfAge(0) }) {
		t.Error("each hello dials")
	}
	if keepsConnOfAge(2 * redialInterval) {
		t.Error("a certificate is never checked again")
	}
	if p.member.ID++; keepsConnOfAge(0) {
		t.Error("a connection to another disk is kept")
	}
}

// A hello's answer must not pair a member list with a later log index than the list's own. A node that is missing from
// such a list would conclude that it was removed, and stop.
func TestMembersAreOfTheIndexThatIsNamed(t *testing.T) {
	n, err := Open(Config{Node: "n1", Cluster: "test", Peers: []Peer{{"n1", servertest.FreeAddr()}}, Client: "client-n1:1", Dir: servertest.DataDir(t), Loops: 1})
	if err != nil {
		t.Fatal(err)
	}
	defer n.close()
	n.meter.applied.Store(4) // and the view is not published yet
	if a := n.mustAnswerHello(t, hello{ID: 1}); len(a.Members) == 0 && a.MembersAt != 0 {
		t.Errorf("there are no members at entry %d", a.MembersAt)
	}
}

// A node stops as removed only if a member's list lacks it and is newer than its own. After a power cut, a member may
// have a list from before the node joined. The list of a stranger at a member's address does not count either.
func TestOnlyALaterListSaysThatANodeWasRemoved(t *testing.T) {
	for _, c := range []struct {
		id, at  uint64 // the answering node's ID, and the log index of its member list
		removed bool
	}{{1, 4, false}, {1, 5, false}, {1, 6, true}, {2, 6, false}} {
		n, err := Open(Config{Node: "n4", Cluster: "test", Peers: []Peer{{"n1", servertest.FreeAddr()}, {"n4", servertest.FreeAddr()}}, Client: "client-n4:1",
			Dir: servertest.DataDir(t), Loops: 1})
		if err != nil {
			t.Fatal(err)
		}
		n.view.Store(&view{Index: 5, Members: []state.Member{{ID: 1, Name: "n1"}, {ID: n.id, Name: "n4"}}})
		n.links.checkRefusal(&peer{member: state.Member{ID: 1, Name: "n1"}},
			&helloAnswer{hello: hello{Cluster: "test", ID: c.id}, MembersAt: c.at, Members: []state.Member{{ID: c.id, Name: "n1"}}})
		stopped := false
		select {
		case <-n.stopped:
			stopped = true
		default:
		}
		if stopped != c.removed {
			t.Errorf("this node is a member at entry 5; by a list without it of entry %d, of disk %d, it was removed: %t, want %t", c.at, c.id, stopped, c.removed)
		}
		n.close()
	}
}

// A node with the data of another cluster may not join, even if a member of that name has been added.
func TestDataOfAnotherClusterIsRefused(t *testing.T) {
	n := newSteppedNode(t)
	n.mustLeadAsOnlyVoter(t)
	v := &view{Members: []state.Member{{Name: "n2"}}}
	for _, empty := range []bool{true, false} {
		if refused, _ := n.admit(v, &hello{Node: "n2", ID: 2, Empty: empty}); (refused == "") != empty {
			t.Errorf("the disk is empty %v: refused with %q", empty, refused)
		}
	}
}

// Release 0.19.0 refuses a hello without "stall", and takes a node without "backs" for one that backs its bid.
func TestHelloHasWhatEarlierReleasesRead(t *testing.T) {
	request := httptest.NewRequest(http.MethodPost, helloPath, strings.NewReader(`{"id":"1"}`))
	answer := httptest.NewRecorder()
	newSteppedNode(t).handleHello(answer, request)
	for _, want := range []string{`"stall":0,`, `"backs":"0",`} {
		if got := answer.Body.String(); !strings.Contains(got, want) {
			t.Errorf("the answer is %s, want %s in it", got, want)
		}
	}
}

// tooOldHello is from a member of 0.18.0.
const tooOldHello = `{"cluster":"test","node":"n2","id":"2","found":false,"wire":true,"format":5,"stall":0}`

func TestHelloOfATooOldMemberIsRefused(t *testing.T) {
	n := newSteppedNode(t)
	n.mustBootstrap(t, state.Member{Name: "n2", ID: 2})
	answer := httptest.NewRecorder()
	n.handleHello(answer, httptest.NewRequest(http.MethodPost, helloPath, strings.NewReader(tooOldHello)))
	if answer.Code != http.StatusUpgradeRequired {
		t.Errorf("the status is %d, want %d", answer.Code, http.StatusUpgradeRequired)
	}
}

// An old leader can dial before it has seen a refusal, and would then go on leading.
func TestTooOldMemberLosesItsRaftConnection(t *testing.T) {
	old := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { io.WriteString(w, tooOldHello) }))
	defer old.Close()
	n := newSteppedNode(t)
	n.mustBootstrap(t, state.Member{Name: "n2", ID: 2})
	n.links.syncMembers()
	n.stepUntilIdle(t)
	n.addPeerConn(newUnreadPeerConn(t, 2))
	if err := n.driver().feedCore(); err != nil || !n.isConnected(2) {
		t.Fatalf("n2 is not connected: %v", err)
	}
	answer, err := sendHello(t.Context(), old.Client(), old.URL, n.hello())
	if want := "stop all nodes, upgrade them"; err == nil || !strings.Contains(err.Error(), want) {
		t.Fatalf("the error is %v, want %q in it", err, want)
	}
	n.links.handleAnswer(&helloResult{n.links.known["n2"], answer, err})
	if err := n.driver().feedCore(); err != nil {
		t.Fatal(err)
	}
	if n.isConnected(2) {
		t.Error("n2 is still connected")
	}
}
