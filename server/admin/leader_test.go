package admin

import (
	"context"
	"errors"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"ticketing.example/internal/replica"
)

// follower is a node that forwards requests to another server, its leader.
type follower struct {
	fakeCluster
	leader http.Handler // nil: it does not answer
}

func (f *follower) AskLeader(ctx context.Context, method, path string, body []byte) (int, []byte, error) {
	if f.leader == nil {
		return 0, nil, errors.New("connection reset")
	}
	w := httptest.NewRecorder()
	f.leader.ServeHTTP(w, httptest.NewRequestWithContext(ctx, method, path, strings.NewReader(string(body))))
	return w.Code, w.Body.Bytes(), nil
}

// A follower has the leader answer, and checks who asks for a change.
func TestFollowerAsksLeader(t *testing.T) {
	source := newFake()
	source.locks = manyLocks(3)
	f := &follower{leader: newServer(t, source).ForNodes()}
	f.status = replica.Status{Node: "n2", Leader: "n1", LeaderClient: "10.0.0.1:5225"}
	s := newClusterServer(t, &f.fakeCluster)
	s.cluster = f
	keys := readKeys(t, s, "/keys?text=job-2")
	if keys.Held != 3 {
		t.Errorf("the follower reports %d held keys, want the leader's 3", keys.Held)
	}
	if keys.Matching != 1 {
		t.Errorf(`the follower reports %d keys that match "job-2", want 1`, keys.Matching)
	}
	change := func(remote, path, body string) (int, string) {
		r := httptest.NewRequest("POST", path, strings.NewReader(body))
		r.RemoteAddr = remote
		r.Header.Set("Content-Type", "application/json")
		w := httptest.NewRecorder()
		s.Handler().ServeHTTP(w, r)
		return w.Code, w.Body.String()
	}
	for i, c := range [][2]string{
		{"/keys/free", `{"key":"Tenant-0/job-0","token":"9223372036854775807"}`},
		{"/connections/end", `{"number":1,"address":"10.0.0.7:1"}`},
	} {
		if code, _ := change("10.0.0.9:5", c[0], c[1]); code != 403 || len(source.freed) != i {
			t.Errorf("%s from elsewhere: %d, freed %v", c[0], code, source.freed)
		}
		if code, _ := change("127.0.0.1:5", c[0], c[1]); code != 200 || len(source.freed) != i+1 {
			t.Errorf("%s from its machine: %d, freed %v", c[0], code, source.freed)
		}
	}
	for _, path := range []string{"/metrics", "/debug/pprof/cmdline"} {
		if code, _, _ := f.AskLeader(t.Context(), "POST", path, []byte("{}")); code != 403 {
			t.Errorf("%s is passed on: %d", path, code)
		}
	}
	f.leader = nil // the leader dies during the request
	if code, answer := change("127.0.0.1:5", "/cluster/remove", `{"name":"n3"}`); code != 502 || !strings.Contains(answer, `"unknown": true`) {
		t.Errorf("a change without an answer: %d %s", code, answer)
	}
}
