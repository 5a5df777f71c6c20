package bench

import (
	"fmt"
	"io"
	"strings"
	"time"

	"ticketing.example/internal/report"
)

// Display shows the progress of a run: as a progress bar on a terminal, and otherwise as one line per second.
type Display struct {
	out         io.Writer
	bar         *report.Bar   // nil if out is not a terminal
	lastPrinted time.Duration // Progress.Elapsed of the last printed line; -1 s makes the next one due
	warming     bool
}

// NewDisplay returns a Display that writes to out.
func NewDisplay(out io.Writer) *Display {
	return &Display{out: out, bar: report.NewBar(out), lastPrinted: -time.Second}
}

// Tell shows p. It is meant for Config.Progress.
func (d *Display) Tell(p Progress) {
	if p.Warming != d.warming {
		d.warming, d.lastPrinted = p.Warming, -time.Second
	}
	text := progressLine(p)
	if d.bar != nil {
		d.bar.Draw(fractionDone(p), text)
		return
	}
	if p.Elapsed-d.lastPrinted >= time.Second-50*time.Millisecond { // tolerates timer jitter
		d.lastPrinted = p.Elapsed
		fmt.Fprintln(d.out, text)
	}
}

// Connecting shows how many connections are open. It is meant for Config.Connecting.
func (d *Display) Connecting(open, all int) {
	text := fmt.Sprintf("connecting: %d of %d", open, all)
	if d.bar != nil {
		d.bar.Draw(float64(open)/float64(all), text)
		return
	}
	fmt.Fprintln(d.out, text)
}

// End erases the progress bar.
func (d *Display) End() { d.bar.Erase() }

// fractionDone returns how much of the phase is done, from 0 to 1.
func fractionDone(p Progress) float64 {
	switch {
	case p.Of > 0:
		return min(p.Elapsed.Seconds()/p.Of.Seconds(), 1)
	case p.Ops > 0:
		return min(float64(p.Done)/float64(p.Ops), 1)
	}
	return 0
}

func progressLine(p Progress) string {
	var text strings.Builder
	if p.Warming {
		text.WriteString("warm-up ")
	}
	fmt.Fprintf(&text, "%.1f", p.Elapsed.Seconds())
	if p.Of > 0 {
		fmt.Fprintf(&text, " of %.4g", p.Of.Seconds())
	}
	text.WriteString(" s")
	if p.Ops > 0 && !p.Warming {
		fmt.Fprintf(&text, ", %d of %d", p.Done, p.Ops)
	}
	fmt.Fprintf(&text, ", %.0f attempts/s", p.Rate)
	if p.P50 > 0 {
		fmt.Fprintf(&text, ", p50 %v, p99 %v", threeDigits(p.P50), threeDigits(p.P99))
	}
	if p.Ended > 0 {
		fmt.Fprintf(&text, ", %d connections closed", p.Ended)
	}
	if p.Violations > 0 {
		fmt.Fprintf(&text, ", VIOLATIONS: %d", p.Violations)
	}
	return text.String()
}

// threeDigits rounds a duration to three significant digits.
func threeDigits(d time.Duration) time.Duration {
	unit := time.Duration(1)
	for d/unit >= 1000 {
		unit *= 10
	}
	return d.Round(unit)
}
