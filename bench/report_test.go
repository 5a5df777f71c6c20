package bench

import (
	"strings"
	"testing"
	"time"
)

// lostServer is a run whose server froze for the fifth interval, and died in the tenth.
func lostServer() *Result {
	r := made(10, 1000, 0, time.Millisecond)
	r.Series[4].Counts = Counts{}
	r.Ends = Ends{Count: r.Setup.Connections, Reasons: []string{"connection 0: the server closed it"}}
	return r
}

func TestReportDrawsZero(t *testing.T) {
	plot := lostServer().throughputPlot()
	if !plot.DrawsZero {
		t.Error("an interval without replies is a gap in the curve, want it drawn as 0")
	}
	points := plot.Curves[0].Points
	if last := points[len(points)-1]; last.Y != 0 {
		t.Errorf("the curve ends at %v replies per second, want 0", last.Y)
	}
}

func TestReportMarksClosedConnections(t *testing.T) {
	const mark, green = "<h2>3 of 3 connections closed during the run</h2>", `class="good"`
	for name, r := range map[string]*Result{"sound": made(10, 1000, 0, time.Millisecond), "lost server": lostServer()} {
		var page strings.Builder
		if err := r.WriteReport(&page); err != nil {
			t.Fatal(err)
		}
		for text, want := range map[string]bool{mark: r.Ends.Count > 0, green: r.Ends.Count == 0} {
			if got := strings.Contains(page.String(), text); got != want {
				t.Errorf("%s: the page contains %q: %t, want %t", name, text, got, want)
			}
		}
	}
}
