package report

import (
	"encoding/json"
	"fmt"
	"html"
	"html/template"
	"math"
	"strings"
)

// Plot is one chart of the HTML report, drawn as SVG. Colours come from CSS classes, so that they follow the
// page's light or dark theme.
type Plot struct {
	Title  string
	X, Y   Axis
	Curves []Curve

	Outages   []Span // shaded parts of the x axis
	DrawsZero bool   // without it, a point whose Y is 0 is a gap
}

// Span is a range of the x axis.
type Span struct{ From, To float64 }

// Curve is one line.
type Curve struct {
	Name, Class string
	Points      []Point
}

// Point is a point of a curve, in the units of the axes.
type Point struct{ X, Y float64 }

// Axis maps values to a side of the plot.
type Axis struct {
	Low, High float64
	Log       bool // powers of ten are evenly spaced; Low is above 0
	Ticks     []Tick
	Text      func(float64) string // formats a value for the tooltip
}

// Tick is a labelled value on an axis.
type Tick struct {
	At   float64
	Text string
}

// The plot's size and margins, in SVG user units.
const (
	plotWidth, plotHeight = 720.0, 250.0
	plotLeft, plotRight   = 64.0, 14.0
	plotTop, plotBottom   = 10.0, 28.0

	minSpanWidth = 2.0 // keeps an outage of milliseconds visible
)

// fraction returns the position of v along the axis, from 0 to 1.
func (a *Axis) fraction(v float64) float64 {
	if a.Log {
		return (math.Log(v) - math.Log(a.Low)) / (math.Log(a.High) - math.Log(a.Low))
	}
	return (v - a.Low) / (a.High - a.Low)
}

// at converts a data point to SVG coordinates.
func (p *Plot) at(pt Point) (x, y float64) {
	return plotLeft + p.X.fraction(pt.X)*(plotWidth-plotLeft-plotRight),
		plotHeight - plotBottom - p.Y.fraction(pt.Y)*(plotHeight-plotTop-plotBottom)
}

func (p *Plot) isGap(pt Point) bool { return pt.Y <= 0 && !p.DrawsZero }

// SVG draws the plot.
func (p *Plot) SVG() template.HTML {
	var b strings.Builder
	fmt.Fprintf(&b, `<svg viewBox="0 0 %g %g" role="img" aria-label="%s">`, plotWidth, plotHeight, html.EscapeString(p.Title))
	for _, t := range p.Y.Ticks {
		_, y := p.at(Point{p.X.Low, t.At})
		fmt.Fprintf(&b, `<line class="grid" x1="%g" x2="%g" y1="%.1f" y2="%.1f"/><text class="tick end" x="%g" y="%.1f">%s</text>`,
			plotLeft, plotWidth-plotRight, y, y, plotLeft-8, y+4, html.EscapeString(t.Text))
	}
	bottom := plotHeight - plotBottom
	for _, t := range p.X.Ticks {
		x, _ := p.at(Point{t.At, p.Y.Low})
		fmt.Fprintf(&b, `<line class="axis" x1="%.1f" x2="%.1f" y1="%g" y2="%g"/><text class="tick mid" x="%.1f" y="%g">%s</text>`,
			x, x, bottom, bottom+4, x, bottom+18, html.EscapeString(t.Text))
	}
	fmt.Fprintf(&b, `<line class="axis" x1="%g" x2="%g" y1="%g" y2="%g"/>`, plotLeft, plotWidth-plotRight, bottom, bottom)
	for _, span := range p.Outages {
		from, _ := p.at(Point{span.From, p.Y.Low})
		to, _ := p.at(Point{span.To, p.Y.Low})
		fmt.Fprintf(&b, `<rect class="outage" x="%.1f" y="%g" width="%.1f" height="%g"/>`, from, plotTop, max(to-from, minSpanWidth), bottom-plotTop)
	}
	for i := range p.Curves {
		p.draw(&b, &p.Curves[i])
	}
	fmt.Fprintf(&b, `<line class="cross" y1="%g" y2="%g" hidden="hidden"/></svg>`, plotTop, bottom)
	return template.HTML(b.String())
}

func (p *Plot) draw(b *strings.Builder, c *Curve) {
	fmt.Fprintf(b, `<path class="curve %s" d="`, c.Class)
	pathCommand := 'M'
	for i, pt := range c.Points {
		if p.isGap(pt) {
			pathCommand = 'M'
			continue
		}
		x, y := p.at(pt)
		fmt.Fprintf(b, "%c%.1f %.1f", pathCommand, x, y)
		alone := pathCommand == 'M' && (i+1 == len(c.Points) || p.isGap(c.Points[i+1]))
		if alone {
			b.WriteString("h.01") // a dot
		}
		pathCommand = 'L'
	}
	b.WriteString(`"/>`)
}

// JSON returns the data for the page's tooltip: each curve's points, as SVG coordinates and as text.
func (p *Plot) JSON() (string, error) {
	type dot struct {
		X, Y  float64
		Where string
		Value string
	}
	type line struct {
		Name, Class string
		Dots        []dot
	}
	lines := []line{}
	for i := range p.Curves {
		c := &p.Curves[i]
		l := line{Name: c.Name, Class: c.Class}
		for _, pt := range c.Points {
			if !p.isGap(pt) {
				x, y := p.at(pt)
				l.Dots = append(l.Dots, dot{math.Round(x*10) / 10, math.Round(y*10) / 10, p.X.Text(pt.X), p.Y.Text(pt.Y)})
			}
		}
		lines = append(lines, l)
	}
	text, err := json.Marshal(lines)
	return string(text), err
}

// LinearAxis returns an axis from 0 to high, with ticks at round numbers.
func LinearAxis(high float64, text func(float64) string) Axis {
	if high <= 0 {
		high = 1
	}
	step := math.Pow(10, math.Floor(math.Log10(high)))
	for _, part := range []float64{0.1, 0.2, 0.25, 0.5, 1, 2} {
		if high/(step*part) <= 6 {
			step *= part
			break
		}
	}
	a := Axis{High: high, Text: text}
	for v := 0.0; v <= high*1.0001; v += step {
		a.Ticks = append(a.Ticks, Tick{v, text(v)})
	}
	return a
}

// LogAxis returns a logarithmic axis with ticks at powers of ten. A narrow range also gets ticks at 2 and 5
// times those.
func LogAxis(low, high float64, text func(float64) string) Axis {
	a := Axis{Low: low * 0.85, High: high * 1.2, Log: true, Text: text}
	between := []float64{1}
	if high/low < 300 {
		between = []float64{1, 2, 5}
	}
	for ten := math.Pow(10, math.Floor(math.Log10(a.Low))); ten < a.High; ten *= 10 {
		for _, part := range between {
			if v := ten * part; v >= a.Low && v <= a.High {
				a.Ticks = append(a.Ticks, Tick{v, text(v)})
			}
		}
	}
	return a
}

// Extent returns the least and the greatest y that is drawn, and false when
// there is none.
func Extent(curves []Curve) (low, high float64, found bool) {
	low = math.Inf(1)
	for _, c := range curves {
		for _, pt := range c.Points {
			if pt.Y > 0 {
				low, high = min(low, pt.Y), max(high, pt.Y)
				found = true
			}
		}
	}
	return low, high, found
}
