package e2e

import (
	"strconv"
	"testing"
	"time"

	"ticketing.example/internal/test/servertest"
)

// samples are metrics by name and labels.
type samples = servertest.Metrics

// awaitMetrics polls until the metrics are exactly these, and looks again a
// little later that they did not run on.
func (s *server) awaitMetrics(t testing.TB, want samples) {
	t.Helper()
	wrong := ""
	if !servertest.Until(func() bool { wrong = differences(s.Metrics(), want); return wrong == "" }) {
		t.Fatalf("metrics:%s", wrong)
	}
	time.Sleep(250 * time.Millisecond) // nothing announces that a counter stays
	if wrong := differences(s.Metrics(), want); wrong != "" {
		t.Fatalf("metrics ran on:%s", wrong)
	}
}

func differences(m, want samples) (all string) {
	for k, v := range want {
		if got := m[k]; got != v {
			all += "\n\t" + k + " is " + strconv.FormatFloat(got, 'g', -1, 64) +
				", want " + strconv.FormatFloat(v, 'g', -1, 64)
		}
	}
	return all
}
