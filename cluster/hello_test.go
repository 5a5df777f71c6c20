package cluster

import (
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"ticketing.example/cluster/state"
	"ticketing.example/internal/test/servertest"
)

// A node that is not among the members that another knows at a later index was removed, and
// stops. So a node must not name an index that its members are not of.
func TestMembersAreOfTheIndexThatIsNamed(t *testing.T) {
	n, err := Open(Config{Node: "n1", Cluster: "test", Peers: []Peer{{"n1", servertest.FreeAddr()}}, Client: "client-n1:1", Dir: servertest.DataDir(t), Loops: 1})
	if err != nil {
		t.Fatal(err)
	}
	defer n.close()
	n.meter.applied.Store(4) // and the view is not published yet
	w := httptest.NewRecorder()
	n.handleHello(w, httptest.NewRequest(http.MethodPost, helloPath, strings.NewReader(`{"id":"1"}`)))
	var a helloAnswer
	if err := json.Unmarshal(w.Body.Bytes(), &a); err != nil {
		t.Fatal(err)
	}
	if len(a.Members) == 0 && a.MembersAt != 0 {
		t.Errorf("there are no members at entry %d", a.MembersAt)
	}
}

// After a power cut a node may know the members as of an earlier entry than another one that has
// joined since. The other has not been removed then. Nor has it if a node of another cluster answers at the
// address of a member.
func TestOnlyALaterListSaysThatANodeWasRemoved(t *testing.T) {
	for _, c := range []struct {
		id, at  uint64 // of the disk that answers, and of its list
		removed bool
	}{{1, 4, false}, {1, 5, false}, {1, 6, true}, {2, 6, false}} {
		n, err := Open(Config{Node: "n4", Cluster: "test", Peers: []Peer{{"n1", servertest.FreeAddr()}, {"n4", servertest.FreeAddr()}}, Client: "client-n4:1",
			Dir: servertest.DataDir(t), Loops: 1})
		if err != nil {
			t.Fatal(err)
		}
		n.view.Store(&view{At: 5, Members: []state.Member{{ID: 1, Name: "n1"}, {ID: n.id, Name: "n4"}}})
		n.links.refused(&peer{member: state.Member{ID: 1, Name: "n1"}},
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

// A disk with the data of another cluster is not taken in, even if a node of that name is awaited.
func TestDataOfAnotherClusterIsRefused(t *testing.T) {
	n := byHand(t)
	n.leadsAlone(t)
	v := &view{Members: []state.Member{{Name: "n2"}}}
	for _, empty := range []bool{true, false} {
		if refused, _ := n.admit(v, &hello{Node: "n2", ID: 2, Empty: empty}); (refused == "") != empty {
			t.Errorf("the disk is empty %v: refused with %q", empty, refused)
		}
	}
}
