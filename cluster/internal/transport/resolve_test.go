package transport

import (
	"context"
	"errors"
	"net"
	"net/netip"
	"slices"
	"sync/atomic"
	"testing"

	"ticketing.example/internal/test/servertest"
)

// The old address of a peer may accept connections, because another pod has it now.
func TestAddressBookLeavesAReusedAddress(t *testing.T) {
	old := netip.MustParseAddrPort(servertest.FreeAddr())
	moved := netip.AddrPortFrom(old.Addr().Next(), old.Port())
	for _, addr := range []netip.AddrPort{old, moved} {
		ln, err := net.Listen("tcp", addr.String())
		if err != nil {
			t.Fatal(err)
		}
		defer ln.Close()
	}
	var lookups atomic.Int32
	b := &AddressBook{ctx: t.Context(), dialer: &net.Dialer{}, names: map[string]*addresses{},
		lookup: func(context.Context, string, string) ([]netip.Addr, error) {
			if lookups.Add(1) > 1 {
				return nil, errors.New("no answer")
			}
			return []netip.Addr{old.Addr()}, nil
		}}
	_, port, _ := net.SplitHostPort(old.String())
	name := "peer:" + port
	reaches := func(want netip.AddrPort) {
		t.Helper()
		conn, err := b.Dial(t.Context(), "tcp", name)
		if err != nil {
			t.Fatal(err)
		}
		defer conn.Close()
		if conn.RemoteAddr().String() != want.String() || b.InDNS(name) != (want == old) {
			t.Errorf("reached %v, want %v; in DNS: %v", conn.RemoteAddr(), want, b.InDNS(name))
		}
	}
	reaches(old)
	b.Failed(name)
	reaches(old) // there is no other
	b.with(name, func(a *addresses) { a.source = moved.Addr() })
	b.Failed(name)
	reaches(moved)
	reaches(moved)
}

// A peer with an IPv4 name connects to IPv6 peers from an address that DNS does not have. If they
// kept to that one, the peer would wait for DNS after each restart.
func TestAddressBookPrefersTheFamilyOfTheName(t *testing.T) {
	named, source := netip.MustParseAddr("192.0.2.1"), netip.MustParseAddr("fd00::1")
	for what, a := range map[string]addresses{
		"after a restart":           {failed: named, source: source},
		"reached before the lookup": {good: source, source: source},
		"reported by another":       {failed: named, reported: source},
	} {
		a.resolved = []netip.Addr{named}
		if got, want := a.candidates(), []netip.Addr{named, source}; !slices.Equal(got, want) {
			t.Errorf("%s: the addresses to dial are %v, want %v", what, got, want)
		}
	}
}
