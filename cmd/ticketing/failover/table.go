package failover

import (
	"bytes"
	"fmt"
	"io"
	"strings"
	"text/tabwriter"
	"time"

	"github.com/dustin/go-humanize/english"

	"ticketing.example/codec"
	"ticketing.example/internal/base/printable"
)

// noticeableLag is the least lag that the output mentions.
const noticeableLag = 250 * time.Millisecond

var columns = []string{"began", "first grant after", "all served after", "leases lost", "least lease left"}

// WriteTable writes the result as text.
func (r *Result) WriteTable(to io.Writer) error {
	var b bytes.Buffer
	verdict, _ := r.verdict()
	fmt.Fprintf(&b, "%s\n%s\n\n", verdict, r.describe())
	if len(r.Outages) > 0 {
		table := tabwriter.NewWriter(&b, 0, 0, 2, ' ', 0)
		fmt.Fprintln(table, strings.ToUpper(strings.Join(columns, "\t")))
		for _, row := range r.rows() {
			fmt.Fprintln(table, strings.Join(row, "\t"))
		}
		table.Flush()
		fmt.Fprintln(&b)
	}
	fmt.Fprintf(&b, "%s\n\n%s\n", strings.Join(r.method(), "\n"), strings.Join(r.findings(), "\n"))
	r.writeViolations(&b)
	_, err := to.Write(b.Bytes())
	return err
}

// verdict returns the gravest finding, and whether there is none.
func (r *Result) verdict() (text string, good bool) {
	switch {
	case r.ViolationCounts[independentServers] > 0:
		return "FAILED: the servers are independent, so a key can have two holders", false
	case r.Violated() > 0:
		return "FAILED: the server broke its guarantees", false
	case r.LeasesLost > 0:
		return "FAILED: " + english.Plural(r.LeasesLost, "lease", "") + " lost", false
	case r.OutlastedLease():
		return "FAILED: a job that was about to renew would have lost its lease", false
	case !r.InService:
		return "FAILED: the test ended during an outage", false
	case len(r.UnusableAddrs) > 0:
		return "WARNING: all locks held, but not every address was usable at the start", false
	}
	return "PASSED: all locks held", true
}

func (r *Result) writeViolations(b *bytes.Buffer) {
	if r.Violated() == 0 {
		fmt.Fprintln(b, "verified: one holder a key, rising tokens")
		return
	}
	fmt.Fprintf(b, "VIOLATIONS: %d\n", r.Violated())
	for _, line := range r.violationLines() {
		fmt.Fprintf(b, "  %s\n", line)
	}
}

func (r *Result) violationLines() (lines []string) {
	for _, v := range r.Violations {
		lines = append(lines, v.Error())
	}
	if more := r.Violated() - len(lines); more > 0 {
		lines = append(lines, fmt.Sprintf("and %d more", more))
	}
	return lines
}

func (r *Result) describe() string {
	s := &r.Setup
	clients := english.Plural(s.Clients, "client", "")
	if s.TLS {
		clients += " with TLS"
	}
	return fmt.Sprintf("%s: %s, lease %g s, %g short locks/s, for %s", strings.Join(s.Addrs, ","), clients, s.Lease, s.Rate, secondsText(r.Seconds))
}

func (r *Result) rows() (rows [][]string) {
	for _, o := range r.Outages {
		rows = append(rows, o.cells(r.Setup.Lease))
	}
	return rows
}

// cells returns a text for each of columns.
func (o *Outage) cells(lease float64) []string {
	unfinished := "over " + secondsText(o.Seconds)
	first, all := unfinished, unfinished
	if o.FirstGrant != nil {
		first = secondsText(*o.FirstGrant)
	}
	if o.Unserved == 0 {
		all = secondsText(o.Seconds)
	}
	return []string{o.Began.Format(time.TimeOnly), first, all, fmt.Sprint(o.LeasesLost), leaseText(o.LeastLeaseLeft, lease)}
}

// method says how to read the figures.
func (r *Result) method() []string {
	return []string{
		fmt.Sprintf("An outage is a reconnect, or a wait of %s for a free key. Resolution: %s for its start, %s for the lease left.",
			secondsText(r.SlowAfter), secondsText(1/r.Setup.Rate), secondsText(1/r.Setup.Rate+tick.Seconds())),
		"The lease left is that of a job that was about to renew when the outage began.",
		fmt.Sprintf("An idle application notices a frozen leader later: at its next renewal, after up to %s.", secondsText(r.Setup.Lease/3)),
	}
}

// findings returns the conclusions that the table and the page share.
func (r *Result) findings() (lines []string) {
	add := func(format string, args ...any) { lines = append(lines, fmt.Sprintf(format, args...)) }
	if len(r.Outages) == 0 {
		add("no outage was seen")
	}
	if r.LeasesLost > 0 {
		add("LEASES LOST: %d; the first: %s", r.LeasesLost, printable.Line(r.FirstLoss))
	} else {
		add("no lease was lost; least lease left: %s", leaseText(r.LeastLeaseLeft, r.Setup.Lease))
	}
	if !r.InService {
		last := r.Outages[len(r.Outages)-1]
		add("NO SERVICE at the end for %d of %s: %s", last.Unserved, english.Plural(r.Setup.Clients, "client", ""), printable.Line(last.Reason))
	}
	for _, a := range r.UnusableAddrs {
		add("%v was unusable at the start: %s", a, a.Error)
	}
	if r.AdvisedLease > codec.MaxLease {
		add("no lease is sure to survive an outage of %s: it needs %g s, and the longest is %d s", secondsText(r.longestOutage()), r.AdvisedLease, codec.MaxLease)
	} else if r.AdvisedLease > 0 {
		add("to be sure to survive an outage of %s, use a lease of at least %g s", secondsText(r.longestOutage()), r.AdvisedLease)
	}
	if r.Lag >= noticeableLag.Seconds() {
		add("this host was short of CPU, or the test was paused, for %s (at most %s at once); that can lengthen outages and cost leases",
			secondsText(r.Lag), secondsText(r.LongestLag))
	}
	if r.Busy > 0 {
		add("the server refused %s as busy, which lengthens outages; %s", english.Plural(r.Busy, "short lock", ""), keysAdvice(r.Setup.Clients))
	}
	if r.AtMaxHold > 0 {
		add("%s reached the server's MAX_HOLD, which does not count as a lost lease", english.Plural(r.AtMaxHold, "hold", ""))
	}
	if r.Unreleased > 0 {
		add("%s could not be released, and will expire", english.Plural(r.Unreleased, "key", ""))
	}
	return lines
}

func secondsText(s float64) string {
	switch {
	case s == 0:
		return "0 s"
	case s < 0.001:
		return fmt.Sprintf("%.1f ms", 1000*s)
	case s < 1:
		return fmt.Sprintf("%.0f ms", 1000*s)
	}
	return fmt.Sprintf("%.1f s", s)
}

func leaseText(left, lease float64) string {
	return fmt.Sprintf("%s of %g s", secondsText(left), lease)
}
