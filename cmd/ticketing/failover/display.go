package failover

import (
	"context"
	"fmt"
	"io"
	"time"

	"github.com/dustin/go-humanize/english"

	"ticketing.example/bench/report"
)

// Watch shows the progress until ctx is done or duration has passed; 0 means no limit. A terminal gets a line that
// is redrawn, and any other writer a line per second. Each outage gets a line of its own. A writer that blocks does
// not disturb the measurement.
func (r *Rehearsal) Watch(ctx context.Context, out io.Writer, duration time.Duration) {
	bar, interval := report.NewBar(out), time.Second
	if bar != nil {
		interval /= 4
	}
	defer bar.Erase()
	var over <-chan time.Time
	if duration > 0 {
		over = time.After(duration)
	}
	ticker := time.NewTicker(interval)
	defer ticker.Stop()
	for seen := 0; ; {
		select {
		case <-ticker.C:
		case <-over:
			return
		case <-ctx.Done():
			return
		}
		status := r.Status(seen)
		seen += len(status.Outages)
		for _, o := range status.Outages {
			bar.Erase()
			fmt.Fprintln(out, o.line(r.cfg.Lease.Seconds()))
		}
		switch text := status.line(r.cfg.Clients); {
		case bar == nil:
			fmt.Fprintln(out, text)
		case duration == 0:
			bar.DrawText(text)
		default:
			bar.Draw(min(status.Elapsed.Seconds()/duration.Seconds(), 1), text)
		}
	}
}

func (o *Outage) line(lease float64) string {
	cells := o.cells(lease)
	return fmt.Sprintf("outage at %s: first grant after %s, all served after %s, leases lost: %s, least lease left: %s",
		cells[0], cells[1], cells[2], cells[3], cells[4])
}

func (s *Status) line(clients int) string {
	text := fmt.Sprintf("%.0f s, %d of %d locks held", s.Elapsed.Seconds(), s.Holding, clients)
	if s.Unserved > 0 {
		text += ", OUTAGE for " + english.Plural(s.Unserved, "client", "")
	}
	if s.LeasesLost > 0 {
		text += fmt.Sprint(", LEASES LOST: ", s.LeasesLost)
	}
	if s.Violations > 0 {
		text += fmt.Sprint(", VIOLATIONS: ", s.Violations)
	}
	return text
}
