package failover

import (
	_ "embed"
	"io"

	"ticketing.example/bench/report"
)

//go:embed page.html
var page string

// WriteReport writes the result as a self-contained HTML page.
func (r *Result) WriteReport(to io.Writer) error {
	longest := 0.0
	for _, o := range r.Outages {
		longest = max(longest, o.Seconds)
	}
	verdict, good := r.verdict()
	return report.Write(to, page, map[string]any{
		"Verdict": verdict, "Good": good,
		"Command": "ticketing bench failover", "Started": r.Started.Format("2006-01-02 15:04:05 MST"), "Setup": r.describe(),
		"Result": r, "Longest": secondsText(longest), "LeaseLeft": leaseText(r.LeastLeaseLeft, r.Setup.Lease),
		"Violations": r.violationLines(), "Findings": r.findings(), "Method": r.method(),
		"Columns": columns, "Rows": r.rows(), "Plots": r.plots(),
	})
}

func (r *Result) plots() []*report.Plot {
	lease := r.plot("Least lease left", "of any client", "kR solid", func(p Point) float64 { return p.LeastLeaseLeft })
	lease.Y, lease.DrawsZero = report.LinearAxis(r.Setup.Lease, report.Seconds), true
	lease.Y.Text = secondsText

	unserved := r.plot("Clients without service", "clients", "kB", func(p Point) float64 { return float64(p.Unserved) })
	unserved.Y, unserved.DrawsZero = report.LinearAxis(float64(max(r.Setup.Clients, 4)), report.ShortCount), true

	latency := r.plot("Time to get a short lock", "slowest grant", "kA", func(p Point) float64 { return 1e9 * p.SlowestGrant })
	low, high, granted := report.Extent(latency.Curves)
	if !granted {
		return []*report.Plot{lease, unserved}
	}
	latency.Y = report.LogAxis(low, high, report.ShortLatency)
	return []*report.Plot{lease, unserved, latency}
}

// plot draws one value over time, with the outages shaded. The caller sets the y axis.
func (r *Result) plot(title, name, class string, value func(Point) float64) *report.Plot {
	curve := report.Curve{Name: name, Class: class}
	for _, p := range r.Series {
		curve.Points = append(curve.Points, report.Point{X: p.From + p.Seconds, Y: value(p)})
	}
	plot := &report.Plot{Title: title, X: report.LinearAxis(r.Seconds, report.Seconds), Curves: []report.Curve{curve}}
	for _, o := range r.Outages {
		plot.Outages = append(plot.Outages, report.Span{From: o.From, To: o.From + o.Seconds})
	}
	return plot
}
