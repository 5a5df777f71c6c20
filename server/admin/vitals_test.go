package admin

import (
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"ticketing.example/loop"
)

func TestARefusalIsReportedFor30Seconds(t *testing.T) {
	s := newServer(t, newFake())
	for _, step := range []struct {
		second  int64
		refused uint64
		want    string
	}{
		{0, 0, ""},
		{1, 2, "connections"},
		{2, 1, "connections"}, // an older snapshot has been overtaken
		{30, 2, "connections"},
		{31, 2, ""},
	} {
		s.Observe(&loop.Snapshot{Refused: step.refused}, time.Unix(step.second, 0))
		if got := strings.Join(s.Vitals().Refused, " "); got != step.want {
			t.Errorf("second %d: %q, want %q", step.second, got, step.want)
		}
	}
}

func TestAStartingServerIsNotStopping(t *testing.T) {
	source := newFake()
	s := newServer(t, source)
	for i, ready := range []bool{false, true, false} {
		source.ready.Store(ready)
		s.Observe(&loop.Snapshot{Ready: ready}, time.Now())
		if got := s.Vitals().Stopping; got != (i == 2) {
			t.Errorf("step %d: stopping is %v", i, got)
		}
	}
}

func TestVitalsShowAnExpiredCertificate(t *testing.T) {
	s, notAfter := newServer(t, newFake()), time.Unix(1e9, 0)
	for late, want := range map[time.Duration]bool{0: false, time.Second: true} {
		s.Observe(&loop.Snapshot{TLS: &loop.TLSSnapshot{NotAfter: notAfter}}, notAfter.Add(late))
		if got := s.Vitals().CertificateExpired; got != want {
			t.Errorf("%v after its last second: expired is %v", late, got)
		}
	}
}

// Otherwise two members could ask each other in a loop.
func TestAWitnessAsksNoFurtherMember(t *testing.T) {
	cluster := &fakeCluster{status: busyCluster()}
	cluster.status.Members[1].Health.SilentSeconds = 0 // it answers without vitals, as a member that is joining does
	s := newClusterServer(t, cluster)
	queriesOf := func(h http.Handler) int32 {
		h.ServeHTTP(httptest.NewRecorder(), httptest.NewRequest(http.MethodGet, "/status", nil))
		return cluster.memberQueries.Swap(0)
	}
	if got := queriesOf(s.Handler()); got != 1 {
		t.Errorf("an operator's request causes %d queries", got)
	}
	if got := queriesOf(s.ForNodes()); got != 0 {
		t.Errorf("a member's request causes %d queries", got)
	}
}
