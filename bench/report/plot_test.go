package report

import (
	"strings"
	"testing"
)

// Curves stay within the plot, and gaps are gaps.
func TestPlot(t *testing.T) {
	p := &Plot{Title: "t", X: LinearAxis(10, Seconds), Y: LogAxis(100, 5000, ShortLatency), Curves: []Curve{
		{"a", "kA", []Point{{0, 100}, {1, 0}, {2, 5000}, {3, 200}}},
	}}
	text := string(p.SVG())
	// The value 0 is a gap. It splits the curve in two, and leaves the first point alone, as a dot.
	const startOfPart, dot = "M", "h.01" // in an SVG path
	if got := strings.Count(text, startOfPart); got != 2 {
		t.Errorf("the curve has %d parts, want 2:\n%s", got, text)
	}
	if got := strings.Count(text, dot); got != 1 {
		t.Errorf("the curve has %d dots, want 1:\n%s", got, text)
	}
	for _, pt := range p.Curves[0].Points {
		if pt.Y == 0 {
			continue
		}
		x, y := p.at(pt)
		if x < plotLeft || x > plotWidth-plotRight {
			t.Errorf("point %v is drawn at x=%v, want %v..%v", pt, x, plotLeft, plotWidth-plotRight)
		}
		if y < plotTop || y > plotHeight-plotBottom {
			t.Errorf("point %v is drawn at y=%v, want %v..%v", pt, y, plotTop, plotHeight-plotBottom)
		}
	}
	for _, high := range []float64{0.0003, 1, 7, 99, 101, 12345, 1e7} {
		if a := LinearAxis(high, Seconds); len(a.Ticks) < 3 || len(a.Ticks) > 12 || a.Ticks[len(a.Ticks)-1].At > high*1.001 {
			t.Errorf("linear(%v): %d ticks", high, len(a.Ticks))
		}
	}
	for _, ends := range [][2]float64{{100, 101}, {64, 900}, {1e3, 1e9}, {50, 5e10}} {
		a := LogAxis(ends[0], ends[1], ShortLatency)
		if len(a.Ticks) < 1 || len(a.Ticks) > 12 {
			t.Errorf("the log axis for %v has %d ticks, want 1..12", ends, len(a.Ticks))
		}
		if got := a.fraction(ends[0]); got < 0 {
			t.Errorf("the log axis for %v puts the lowest value at %v of its length, want at least 0", ends, got)
		}
		if got := a.fraction(ends[1]); got > 1 {
			t.Errorf("the log axis for %v puts the highest value at %v of its length, want at most 1", ends, got)
		}
	}
}
