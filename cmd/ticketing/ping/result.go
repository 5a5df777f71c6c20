package ping

import (
	"cmp"
	"fmt"
	"io"
	"slices"
	"strings"
	"text/tabwriter"

	"ticketing.example/internal/api"
)

// Result is the outcome of a check, and defines its JSON.
type Result struct {
	Verdict     api.Level  `json:"verdict"`
	Summary     string     `json:"summary"`
	Locked      bool       `json:"locked"`
	Released    bool       `json:"released"`
	Independent bool       `json:"independent"`
	Addresses   []*Address `json:"addresses"`
}

func (r *Result) with(cause Cause) []*Address {
	return slices.DeleteFunc(slices.Clone(r.Addresses), func(a *Address) bool { return a.Cause != cause })
}

// Unusable returns the addresses that have failed.
func (r *Result) Unusable() []*Address {
	return slices.DeleteFunc(slices.Clone(r.Addresses), func(a *Address) bool { return a.OK })
}

// judge sets the verdict. The key was held from its grant to its release, so a server that called it free in between
// is independent. That needs no clock, so neither a failover nor a pause of this process can blame a correct cluster.
func (r *Result) judge() {
	if r.Released {
		for _, a := range r.with(causeUnverified) {
			a.record(&failure{cause: causeIndependent, text: "it reports a held key as free: list only the nodes of one cluster, also in a load balancer"})
			r.Independent = true
		}
	}
	all := slices.Clone(r.Addresses)
	r.Addresses = slices.DeleteFunc(r.Addresses, func(a *Address) bool { return a.isOfUnusedFamily(all) })
	switch unusable := len(r.Unusable()); {
	case r.Independent:
		r.Verdict, r.Summary = api.Critical, "the servers are independent, so a key can have two holders"
	case !r.Locked:
		r.Verdict, r.Summary = api.Critical, "this host gets no lock"
	case unusable > 0:
		r.Verdict, r.Summary = api.Warning, fmt.Sprintf("locks work, but this host cannot use %d of %d addresses", unusable, len(r.Addresses))
	default:
		r.Verdict, r.Summary = api.OK, "locks work through every address"
	}
}

// WriteTable writes the result as text.
func (r *Result) WriteTable(to io.Writer) error {
	table := tabwriter.NewWriter(to, 0, 0, 2, ' ', 0)
	fmt.Fprintf(table, "%s: %s\n", strings.ToUpper(string(r.Verdict)), r.Summary)
	for _, a := range r.Addresses {
		fmt.Fprintf(table, "  %v\t%s\n", a, cmp.Or(a.Error, "ok"))
	}
	if r.Locked && !r.Released {
		fmt.Fprintln(table, "the check's own key was not released, and expires by itself")
	}
	return table.Flush()
}
