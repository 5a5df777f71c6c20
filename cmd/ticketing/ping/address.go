package ping

import (
	"context"
	"net"
	"net/netip"
	"slices"
	"strings"
	"sync"

	"ticketing.example/internal/base/printable"
)

// Address is one IP address of a server, and what the check has found there.
type Address struct {
	Addr  string `json:"addr"`         // as it was given
	IP    string `json:"ip,omitempty"` // set only if Addr has a name
	OK    bool   `json:"ok"`
	Cause Cause  `json:"cause,omitempty"`
	Error string `json:"error,omitempty"`
}

// String names the address.
func (a *Address) String() string {
	if a.IP == "" {
		return printable.Line(a.Addr)
	}
	return printable.Line(a.Addr + " (" + a.IP + ")")
}

// record stores an outcome; nil is success.
func (a *Address) record(f *failure) {
	a.OK = f == nil
	if f != nil {
		a.Cause, a.Error = f.cause, printable.Line(f.text)
	}
}

// resolve returns an Address for each IP address, and a failed one for each name that has none.
func resolve(ctx context.Context, addrs []string) []*Address {
	ctx, cancel := context.WithTimeout(ctx, lookupTimeout)
	defer cancel()
	found := make([][]*Address, len(addrs))
	var all sync.WaitGroup
	for i, addr := range addrs {
		all.Go(func() { found[i] = resolveOne(ctx, addr) })
	}
	all.Wait()
	return slices.Concat(found...)
}

func resolveOne(ctx context.Context, addr string) (found []*Address) {
	host, _, _ := net.SplitHostPort(addr)
	if _, err := netip.ParseAddr(host); err == nil {
		return []*Address{{Addr: addr}}
	}
	answers, err := net.DefaultResolver.LookupIPAddr(ctx, host)
	if err != nil {
		failed := &Address{Addr: addr}
		failed.record(explainLookup(err))
		return []*Address{failed}
	}
	var ips []string
	for _, ip := range answers {
		ips = append(ips, ip.String())
	}
	slices.Sort(ips)
	for _, ip := range slices.Compact(ips) {
		found = append(found, &Address{Addr: addr, IP: ip})
	}
	return found
}

// isOfUnusedFamily reports whether a can be ignored: no address of its name and family (IPv4 or IPv6) can be dialed,
// but the other family works. Clients then use that one by themselves.
func (a *Address) isOfUnusedFamily(all []*Address) bool {
	otherFamilyWorks := false
	for _, other := range all {
		switch {
		case other.Addr != a.Addr:
		case other.isIPv6() != a.isIPv6():
			otherFamilyWorks = otherFamilyWorks || other.OK
		case other.Cause != causeConnection:
			return false
		}
	}
	return otherFamilyWorks
}

func (a *Address) isIPv6() bool { return strings.Contains(a.IP, ":") }
