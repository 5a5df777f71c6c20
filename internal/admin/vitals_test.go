package admin

import (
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
